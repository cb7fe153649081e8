//! The broker's credentials and certificates, which can change while a node runs.
//!
//! Invariant: the credential files are reread for every connection. If a file has become invalid,
//! the last valid credentials stay in use.

use std::fmt;
use std::sync::Arc;

use parking_lot::Mutex;

use super::url::AmqpUrl;

/// How to reach the broker.
#[derive(Debug, Clone)]
pub struct BrokerAccess {
    /// The broker's addresses, with their credentials.
    pub urls: Vec<AmqpUrl>,
    /// Certificates in PEM that are trusted for `amqps://` in addition to the system's.
    pub authorities: Option<String>,
}

/// Callback that loads the current credentials and certificates, or explains why they are invalid.
type ReadAccess = Arc<dyn Fn() -> Result<BrokerAccess, String> + Send + Sync>;

/// Reloads credentials and certificates on demand. The default source provides none.
#[derive(Clone, Default)]
pub struct AccessSource {
    read: Option<ReadAccess>,
    /// The result of the last successful load.
    last: Arc<Mutex<Option<BrokerAccess>>>,
}

impl AccessSource {
    /// Creates a source that calls `read` for each load.
    pub fn new(read: impl Fn() -> Result<BrokerAccess, String> + Send + Sync + 'static) -> Self {
        Self {
            read: Some(Arc::new(read)),
            last: Arc::default(),
        }
    }

    /// Reloads the credentials and certificates, falling back to the last valid ones on error.
    pub(crate) fn current(&self) -> Option<BrokerAccess> {
        let read = self.read.as_ref()?;
        let mut last = self.last.lock();
        match read() {
            Ok(access) => *last = Some(access),
            Err(error) => tracing::warn!(
                error,
                "reading the broker's credentials again failed; using the previous ones"
            ),
        }
        last.clone()
    }
}

impl fmt::Debug for AccessSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.read.is_some() { "files" } else { "none" })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::options::AmqpOptions;

    #[test]
    fn credentials_are_reloaded_but_hosts_are_fixed_at_startup() {
        let url = |text: &str| text.parse::<AmqpUrl>().expect("a URL");
        let old = url("amqp://user:old@a:5672/v");
        let mut options = AmqpOptions::new(vec![old.clone()]);
        let password = |options: &AmqpOptions| {
            let (now, _) = options.credentials_now(&old);
            now.uri().authority.userinfo.password.clone()
        };
        assert_eq!(password(&options), "old");
        let found = vec![
            url("amqp://user:other@b:5672/v"),
            url("amqp://user:new@a:5672/v"),
        ];
        let access = BrokerAccess {
            urls: found,
            authorities: None,
        };
        let (sender, reads) = std::sync::mpsc::channel();
        let reads = Mutex::new(reads);
        options.access = AccessSource::new(move || reads.lock().recv().expect("a read"));
        sender.send(Ok(access)).expect("read later");
        assert_eq!(password(&options), "new");
        sender
            .send(Err("it is not UTF-8".to_owned()))
            .expect("read later");
        assert_eq!(password(&options), "new", "a damaged file changes nothing");
    }
}
