//! Parses the parameters in paths and query strings.
//!
//! Invariant: an invalid parameter is rejected with its name, and its value is never guessed. That
//! includes an unknown parameter, bytes that are not UTF-8, a value out of range, and a repeated
//! single-valued parameter. Invalid percent-encoding is rejected. Routes without parameters ignore
//! the query string, unless they change something.

use std::borrow::Cow;
use std::time::Duration;

use axum::extract::rejection::PathRejection;
use axum::extract::{FromRequestParts, Path, Request};
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::Response;
use jiff::tz::TimeZone;
use percent_encoding::percent_decode_str;
use serde::de::DeserializeOwned;

use super::known::{AFTER, CONSISTENCY, Param, TIMEOUT_MS, TOKENS_MAX, TZ};
use crate::error::Problem;
use headcount_calendar::zone;
use headcount_coordinator::{Consistency, ReadOptions};
use headcount_model::{
    ItemHash, Partition, Partitioning, TenantName, check_item_id, is_percent_encoded,
};
use headcount_replication::Token;

/// The default of `timeout_ms`.
const TIMEOUT_MS_DEFAULT: usize = 5_000;
/// Maximum number of characters of an unknown parameter's name that are compared and reported.
const UNKNOWN_CHARS_MAX: usize = 64;

/// The decoded query parameters of a request, in their order.
pub(crate) struct QueryParams(Vec<(String, String)>);

impl FromIterator<(&'static Param, String)> for QueryParams {
    fn from_iter<I: IntoIterator<Item = (&'static Param, String)>>(pairs: I) -> Self {
        let pairs = pairs.into_iter();
        Self(
            pairs
                .map(|(param, value)| (param.name.to_owned(), value))
                .collect(),
        )
    }
}

impl QueryParams {
    /// Decodes a query string (`application/x-www-form-urlencoded`).
    pub(crate) fn parse(raw: &str) -> Result<Self, Problem> {
        if !is_percent_encoded(raw) {
            return Err(Problem::invalid_parameter(
                "The query string has a % that is not followed by two hexadecimal digits. Encode a \
                 % as %25.",
            ));
        }
        let decode = |text: &str| {
            let text = text.replace('+', " ");
            percent_decode_str(&text)
                .decode_utf8()
                .map(|text| text.into_owned())
                .map_err(|_| Problem::invalid_parameter("The decoded query string is not UTF-8."))
        };
        let pairs = raw.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            Ok((decode(name)?, decode(value)?))
        });
        Ok(Self(pairs.collect::<Result<_, Problem>>()?))
    }

    /// Rejects all parameters except those in `known`, which must not be empty.
    pub(crate) fn only(&self, known: &[&Param]) -> Result<(), Problem> {
        let mut names = self.0.iter().map(|(name, _)| name.as_str());
        names
            .find(|name| !known.iter().any(|param| param.name == *name))
            .map_or(Ok(()), |name| Err(unknown(name, known)))
    }

    /// Rejects every parameter, so that an unsupported `dry_run` cannot cause a real change.
    pub(crate) fn none(&self) -> Result<(), Problem> {
        let Some((name, _)) = self.0.first() else {
            return Ok(());
        };
        let shown: String = name.chars().take(UNKNOWN_CHARS_MAX).collect();
        Err(Problem::invalid_parameter(format!(
            "Unknown parameter {shown:?}. This request takes none."
        )))
    }

    /// Returns all values of a parameter.
    pub(crate) fn all<'q>(&'q self, param: &Param) -> impl Iterator<Item = &'q str> {
        let name = param.name;
        self.0
            .iter()
            .filter(move |(given, _)| given == name)
            .map(|(_, value)| value.as_str())
    }

    /// Returns all parameters with their values.
    #[cfg(any(test, feature = "test-util"))]
    pub(crate) fn pairs(self) -> Vec<(String, String)> {
        self.0
    }

    /// Returns the value of a single-valued parameter.
    pub(crate) fn one(&self, param: &Param) -> Result<Option<&str>, Problem> {
        let mut values = self.all(param);
        let first = values.next();
        if values.next().is_some() {
            return Err(Problem::invalid_parameter(format!(
                "{param} must not be repeated."
            )));
        }
        Ok(first)
    }

    /// Removes a single-valued parameter that must be there, and returns its value.
    pub(crate) fn take(&mut self, param: &Param) -> Result<String, Problem> {
        let missing = || {
            Problem::invalid_parameter(format!(
                "{param} is missing: add it to the query, and check that no proxy drops that."
            ))
        };
        let value = self.one(param)?.ok_or_else(missing)?.to_owned();
        self.0.retain(|(given, _)| given != param.name);
        Ok(value)
    }

    /// Returns a text that does not exceed the parameter's maximum length.
    pub(crate) fn text(&self, param: &Param) -> Result<Option<&str>, Problem> {
        let text = self.one(param)?;
        if text.is_some_and(|text| text.chars().nth(param.max).is_some()) {
            let detail = format!("{param} may have at most {} characters.", param.max);
            return Err(Problem::invalid_parameter(detail));
        }
        Ok(text)
    }

    /// Returns a whole number within the parameter's bounds.
    pub(crate) fn number(&self, param: &Param) -> Result<Option<usize>, Problem> {
        let Param { min, max, .. } = *param;
        let Some(text) = self.one(param)? else {
            return Ok(None);
        };
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        match text.parse() {
            Ok(number) if digits && (min..=max).contains(&number) => Ok(Some(number)),
            _ => Err(Problem::invalid_parameter(format!(
                "{param} must be a whole number from {min} to {max}."
            ))),
        }
    }

    /// Returns the value of a flag; `false` if it is absent.
    pub(crate) fn flag(&self, param: &Param) -> Result<bool, Problem> {
        match self.one(param)? {
            None | Some("false") => Ok(false),
            Some("true") => Ok(true),
            Some(_) => Err(Problem::invalid_parameter(format!(
                "{param} must be true or false."
            ))),
        }
    }

    /// Returns the zone that `tz` names.
    pub(crate) fn zone(&self) -> Result<Option<TimeZone>, Problem> {
        // Query decoding turns the + in Etc/GMT+5 into a space.
        let named = self
            .one(TZ)?
            .map(|name| zone(&name.replace("GMT ", "GMT+")));
        let invalid = |error| Problem::invalid_parameter(format!("tz {error}."));
        named.transpose().map_err(invalid)
    }

    /// Returns the options of a read: `consistency`, `after` and `timeout_ms`. The tokens may
    /// name only partitions of `partitioning`.
    pub(crate) fn read_options(&self, partitioning: Partitioning) -> Result<ReadOptions, Problem> {
        let consistency = match self.one(CONSISTENCY)? {
            None | Some("session") => Consistency::Session,
            Some("strong") => Consistency::Strong,
            Some("eventual") => Consistency::Eventual,
            Some(_) => {
                let detail = "consistency must be session, strong or eventual.";
                return Err(Problem::invalid_parameter(detail));
            }
        };
        let after = self.tokens(partitioning)?;
        let asked_ms = self.number(TIMEOUT_MS)?;
        let timeout_ms = asked_ms.unwrap_or(TIMEOUT_MS_DEFAULT);
        Ok(ReadOptions {
            after,
            waits_in_doubt: asked_ms.is_some(),
            ..ReadOptions::new(consistency, Duration::from_millis(timeout_ms as u64))
        })
    }

    /// Decodes `after`, which may be repeated, and may have commas between tokens.
    fn tokens(&self, partitioning: Partitioning) -> Result<Vec<Token>, Problem> {
        let mut texts = self.all(AFTER).flat_map(|value| value.split(','));
        let tokens = texts.by_ref().take(TOKENS_MAX);
        let tokens = tokens.map(|text| after(text, partitioning)).collect();
        match texts.next() {
            None => tokens,
            Some(_) => Err(Problem::invalid_parameter(format!(
                "after may have at most {TOKENS_MAX} tokens. Use consistency=strong instead."
            ))),
        }
    }
}

fn unknown(name: &str, known: &[&Param]) -> Problem {
    let mut known = known.to_vec();
    known.sort_by_key(|param| param.position);
    let known: Vec<_> = known.iter().map(|param| param.name).collect();
    let mut shown: String = name.chars().take(UNKNOWN_CHARS_MAX).collect();
    let lower = shown.to_lowercase();
    let distance = |known: &&&str| strsim::damerau_levenshtein(&lower, known);
    let nearest = known.iter().min_by_key(distance).unwrap_or(&"none");
    if shown.len() < name.len() {
        shown.push('…');
    }
    let all = known.join(", ");
    Problem::invalid_parameter(format!(
        "Unknown parameter {shown:?}. The nearest known parameter is {nearest}. Known parameters: \
         {all}."
    ))
}

/// Decodes a token. A token that names a partition that this cluster does not have is rejected: no
/// counter covers such a partition, so an answer without it would be marked as exact.
fn after(text: &str, partitioning: Partitioning) -> Result<Token, Problem> {
    let refused = |why: String| {
        let detail =
            format!("after is {why}. Pass the token of a response to POST /items unchanged.");
        Problem::invalid_parameter(detail)
    };
    let token = Token::decode(text).map_err(|error| refused(error.to_string()))?;
    let partitions = partitioning.count();
    match token.sequences.iter().find(|(of, _)| of.0 >= partitions) {
        None => Ok(token),
        Some((Partition(of), _)) => Err(refused(format!(
            "a token for partition {of}, but this cluster has {partitions}, numbered from 0"
        ))),
    }
}

impl<S: Sync> FromRequestParts<S> for QueryParams {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        Self::parse(parts.uri.query().unwrap_or_default())
    }
}

/// The path parameters of a request, percent-decoded.
pub(crate) struct PathParams<T>(pub T);

impl<T, S> FromRequestParts<S> for PathParams<T>
where
    T: DeserializeOwned + Send,
    S: Send + Sync,
{
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let path: Result<Path<T>, PathRejection> = Path::from_request_parts(parts, state).await;
        path.map(|Path(params)| Self(params))
            .map_err(|_| path_not_utf8())
    }
}

fn path_not_utf8() -> Problem {
    Problem::invalid_parameter("The decoded path is not UTF-8.")
}

fn path_not_encoded() -> Problem {
    Problem::invalid_parameter(
        "The path has a % that is not followed by two hexadecimal digits. Encode a % as %25.",
    )
}

/// Forwards only requests with a validly percent-encoded path.
pub(crate) async fn check_path(request: Request, next: Next) -> Result<Response, Problem> {
    if !is_percent_encoded(request.uri().path()) {
        return Err(path_not_encoded());
    }
    Ok(next.run(request).await)
}

/// Percent-decodes one segment of a path.
pub(crate) fn path_segment(raw: &str) -> Result<Cow<'_, str>, Problem> {
    if !is_percent_encoded(raw) {
        return Err(path_not_encoded());
    }
    percent_decode_str(raw)
        .decode_utf8()
        .map_err(|_| path_not_utf8())
}

/// Parses a tenant from a path or a query string.
pub(crate) fn tenant(text: &str) -> Result<TenantName, Problem> {
    TenantName::new(text)
        .map_err(|error| Problem::invalid_parameter(format!("The tenant {error}.")))
}

/// Checks and hashes an id from a path.
pub(crate) fn item_hash(id: &str) -> Result<ItemHash, Problem> {
    check_item_id(id).map_err(|error| Problem::invalid_parameter(format!("The id {error}.")))?;
    Ok(ItemHash::of_id(id))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::known::{CountsParams, ItemsParams, PARTIAL, ReadParams, TENANT};
    use headcount_replication::Epoch;

    fn query(raw: &str) -> QueryParams {
        QueryParams::parse(raw).unwrap_or_else(|problem| panic!("{raw}: {problem:?}"))
    }

    #[test]
    fn values_are_decoded_and_repeatable() {
        let query = query("tenant=a%2Fb&tenant=c+d&&tenant=%C3%A9&tz");
        let tenants: Vec<_> = query.all(TENANT).collect();
        assert_eq!(tenants, ["a/b", "c d", "é"]);
        assert_eq!(query.one(TZ).expect("once"), Some(""));
        assert!(query.one(TENANT).is_err());
        assert!(QueryParams::parse("tenant=%ff").is_err());
    }

    fn refusal(raw: &str, known: &[&Param]) -> String {
        let refused = query(raw).only(known).expect_err(raw);
        serde_json::to_string(&refused).expect("JSON")
    }

    #[test]
    fn an_unknown_parameter_is_named_with_the_nearest_known_one() {
        for (raw, name, nearest) in [
            ("consistancy=strong", "consistancy", "consistency"),
            ("timeout_ms=1&Timeout=5", "Timeout", "timeout_ms"),
            ("From=2026-01-01", "From", ""),
            ("=x", "", ""),
            ("AFTER=x", "AFTER", "after"),
        ] {
            let told = refusal(raw, ReadParams::ALL);
            let named = serde_json::to_string(&format!("Unknown parameter {name:?}."));
            let named = named.expect("JSON");
            assert!(told.contains(named.trim_matches('"')), "{told}");
            assert!(
                told.contains(&format!("The nearest known parameter is {nearest}")),
                "{told}"
            );
            assert!(told.contains("after, consistency, timeout_ms."), "{told}");
        }
        let long = refusal(&"x".repeat(60_000), ItemsParams::ALL);
        assert!(long.len() < 400, "{long}");
        assert!(
            query("tenant=a&tenant=b&after=x")
                .only(CountsParams::ALL)
                .is_ok()
        );
        assert!(query("").only(ItemsParams::ALL).is_ok());
    }

    #[test]
    fn an_error_lists_parameters_in_the_order_of_their_declarations() {
        let told = refusal("x=1", ItemsParams::ALL);
        let listed = "Known parameters: partial, id_field, tenant_field, tenant, service.";
        assert!(told.contains(listed), "{told}");
    }

    #[test]
    fn a_flag_is_true_or_false() {
        let flag = |raw| query(raw).flag(PARTIAL).ok();
        assert_eq!(flag(""), Some(false));
        assert_eq!(flag("partial=false"), Some(false));
        assert_eq!(flag("partial=true"), Some(true));
        for bad in [
            "partial",
            "partial=1",
            "partial=True",
            "partial=true&partial=true",
        ] {
            assert_eq!(flag(bad), None, "{bad}");
        }
    }

    #[test]
    fn a_percent_sign_begins_the_code_of_a_byte() {
        for good in ["", "abc", "%25", "100%25", "%C3%A9", "a%2fb"] {
            assert!(is_percent_encoded(good), "{good}");
        }
        for bad in ["%", "100%", "%2", "%zz", "%%25", "a%2gb", "%+1", "%é"] {
            assert!(!is_percent_encoded(bad), "{bad}");
            assert!(QueryParams::parse(bad).is_err() && path_segment(bad).is_err());
        }
    }

    #[test]
    fn read_options_have_defaults_and_limits() {
        let options = query("")
            .read_options(Partitioning::SINGLE)
            .expect("defaults");
        assert_eq!(options.consistency, Consistency::Session);
        assert_eq!(options.timeout, Duration::from_secs(5));
        assert!(
            query("timeout_ms=30000&consistency=strong")
                .read_options(Partitioning::SINGLE)
                .is_ok()
        );
        for bad in [
            "timeout_ms=30001",
            "timeout_ms=-1",
            "timeout_ms=%2B5",
            "timeout_ms=",
            "timeout_ms=1&timeout_ms=1",
            "consistency=Strong",
            "consistency=",
            "after=",
            "after=abc",
        ] {
            assert!(
                query(bad).read_options(Partitioning::SINGLE).is_err(),
                "{bad}"
            );
        }
    }

    #[test]
    fn a_read_takes_several_tokens_up_to_a_limit() {
        let [a, b, c] = [1, 2, 3].map(|epoch| Token {
            epoch: Epoch(epoch),
            sequences: [(Partition(0), 1)].into(),
        });
        let read = |text: &str| query(text).read_options(Partitioning::SINGLE);
        assert!(read(&format!("after={a}&after={b},x")).is_err());
        let most = format!("after={a}&").repeat(TOKENS_MAX);
        assert!(read(&most).is_ok() && read(&format!("{most}after={a}")).is_err());
        let options = read(&format!("after={a}&after={b},{c}")).expect("valid");
        assert_eq!(options.after, [a, b, c]);
    }

    #[test]
    fn a_token_of_partitions_that_there_are_not_is_refused() {
        let two = Partitioning::new(2).expect("valid");
        for (partitions, of_one, of_two) in [
            (vec![], true, true),
            (vec![0], true, true),
            (vec![1], false, true),
            (vec![0, 1], false, true),
            (vec![0, 2], false, false),
            (vec![u16::MAX], false, false),
        ] {
            let sequences = partitions.iter().map(|&of| (Partition(of), 1));
            let token = Token {
                epoch: Epoch(7),
                sequences: sequences.collect(),
            };
            let query = query(&format!("after={token}"));
            let allowed = |partitioning| query.read_options(partitioning).is_ok();
            let seen = (allowed(Partitioning::SINGLE), allowed(two));
            assert_eq!(seen, (of_one, of_two), "{partitions:?}");
        }
    }
}
