//! Finds mistakes in how a list of URLs is separated, which no parser of a single URL can name.
//!
//! Invariant: this module is pure, and a message quotes nothing of the list, which has passwords.

const COMMA_IN_LOGIN: &str =
    "a comma separates URLs, so write a comma in the user or the password as %2C";
const BARE_HOST: &str = "each host needs a whole URL with its own scheme, user and password, and \
    commas separate these URLs; write a comma within a URL as %2C";
const OTHER_SEPARATOR: &str = "separate several URLs by commas, not by semicolons or spaces; each \
    host needs a whole URL with its own scheme, user and password";
const WRAPPED: &str =
    "write the URLs without quotes or brackets around them, and separate them by commas";

/// Splits a line at its commas.
pub(super) fn parts(line: &str) -> impl Iterator<Item = &str> {
    let parts = line.split(',').map(str::trim);
    parts.filter(|part| !part.is_empty())
}

/// What is wrong with the way in which one line separates its URLs, if anything.
pub(super) fn mistake(line: &str) -> Option<&'static str> {
    let parts = Vec::from_iter(parts(line));
    if parts.first()?.starts_with(['"', '\'', '[']) {
        return Some(WRAPPED);
    }
    let Some(bare) = parts.iter().skip(1).position(|part| !has_scheme(part)) else {
        let has_other_separator = parts.iter().any(|part| names_several(part));
        return has_other_separator.then_some(OTHER_SEPARATOR);
    };
    let before = parts[bare];
    let after = &parts[bare + 1..];
    let mut rest_of_url = after.iter().take_while(|part| !has_scheme(part));
    let is_in_login = !before.contains('@') && rest_of_url.any(|part| part.contains('@'));
    Some(if is_in_login {
        COMMA_IN_LOGIN
    } else {
        BARE_HOST
    })
}

fn has_scheme(text: &str) -> bool {
    let scheme = text.split_once("://").map(|(scheme, _)| scheme);
    scheme.is_some_and(|scheme| scheme.bytes().all(|byte| byte.is_ascii_alphabetic()))
}

/// Whether a semicolon or a space separates two URLs, or two hosts of one URL.
fn names_several(url: &str) -> bool {
    const SEPARATORS: [char; 3] = [';', ' ', '\t'];
    let Some((_, rest)) = url.split_once("://") else {
        return false;
    };
    let after_login = rest.rsplit('@').next().unwrap_or_default();
    let host = after_login.split(['/', '?']).next().unwrap_or_default();
    host.contains(SEPARATORS) || url.split(SEPARATORS).skip(1).any(has_scheme)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_mistake_in_a_list_is_named() {
        for (line, expected) in [
            ("", None),
            ("amqp://me:a;b%2C@h1/v;w , amqps://h2,", None),
            ("amqp://me:a,b@h1", Some(COMMA_IN_LOGIN)),
            ("amqp://me:12,b,c@h1", Some(COMMA_IN_LOGIN)),
            ("amqp://me:a,@h1", Some(COMMA_IN_LOGIN)),
            ("amqp://me:a@h1,http://m,e:a@h2", Some(COMMA_IN_LOGIN)),
            ("amqp://me:a@h1:5672,h2:5672/v", Some(BARE_HOST)),
            ("amqp://me:a@h1,me:a@h2", Some(BARE_HOST)),
            ("amqp://h1,h2,amqp://me:a@h3", Some(BARE_HOST)),
            ("h1,h2", Some(BARE_HOST)),
            ("amqp://me:a@h1;h2/v", Some(OTHER_SEPARATOR)),
            ("amqp://h1/v;amqp://h2/v", Some(OTHER_SEPARATOR)),
            ("amqp://me:a@h1 amqp://me:a@h2", Some(OTHER_SEPARATOR)),
            (r#"["amqp://h1","amqp://h2"]"#, Some(WRAPPED)),
        ] {
            assert_eq!(mistake(line), expected, "{line}");
        }
    }
}
