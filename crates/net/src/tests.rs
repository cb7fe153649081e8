//! Tests of socket addresses, and of the ownership of socket paths.
//!
//! Invariant: see the [module above](super).

use tempfile::TempDir;

use super::*;

fn address(dir: &TempDir) -> SocketAddress {
    SocketAddress::Unix(dir.path().join("socket"))
}

fn path(address: &SocketAddress) -> &Path {
    match address {
        SocketAddress::Unix(path) => path,
        SocketAddress::Tcp(_) => panic!("no path"),
    }
}

async fn bind(address: &SocketAddress) -> Result<Listener, ErrorKind> {
    Listener::bind(address).await.map_err(|error| error.kind())
}

#[test]
fn places_are_read_and_written_alike() {
    for (text, url, is_local) in [
        ("127.0.0.1:3000", "http://127.0.0.1:3000", true),
        ("[::1]:3000", "http://[::1]:3000", true),
        ("0.0.0.0:80", "http://0.0.0.0:80", false),
        ("unix:/run/a b", "unix:/run/a b", true),
    ] {
        let address: SocketAddress = text.parse().expect(text);
        assert_eq!(address.to_string(), text);
        assert_eq!(address.url(), url);
        assert_eq!(address.is_local(), is_local);
    }
    for text in ["", "localhost:1", "unix:", "unix:a", "unix:/run/", "/run/a"] {
        assert_eq!(
            text.parse::<SocketAddress>(),
            Err(InvalidSocketAddress),
            "{text}"
        );
    }
}

#[tokio::test]
async fn a_path_is_taken_over_from_the_dead_only() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = address(&dir);
    let listener = bind(&address).await.expect("listens");
    assert_eq!(listener.address().expect("bound"), address);
    assert_eq!(bind(&address).await.err(), Some(ErrorKind::AddrInUse));
    drop(listener);
    let left = std::fs::read_dir(dir.path()).expect("a directory").count();
    assert_eq!(left, 0, "nothing stays");

    // A killed process does not remove its files.
    drop(UnixListener::bind(path(&address)).expect("listens"));
    let lock = dir.path().join("socket.lock");
    std::fs::write(&lock, "").expect("written");
    let next = bind(&address).await.expect("listens");
    drop(next);
    assert!(!path(&address).exists() && !lock.exists());

    // Another program does not use the lock file.
    let other = UnixListener::bind(path(&address)).expect("listens");
    assert_eq!(bind(&address).await.err(), Some(ErrorKind::AddrInUse));
    assert!(path(&address).exists());
    drop(other);

    std::fs::remove_file(path(&address)).expect("removed");
    std::fs::write(path(&address), "no socket").expect("written");
    assert_eq!(bind(&address).await.err(), Some(ErrorKind::AlreadyExists));
    assert!(path(&address).exists());
}

/// A process that is about to listen looks like one that has died, and a process that releases a
/// path does so while it still listens.
#[tokio::test]
async fn concurrent_listeners_hold_a_socket_path_exclusively() {
    let dir = tempfile::tempdir().expect("a directory");
    let address = address(&dir);
    for _ in 0..200 {
        let starts = (0..4).map(|_| {
            let address = address.clone();
            tokio::task::spawn_blocking(move || {
                let runtime = tokio::runtime::Handle::current();
                runtime.block_on(Listener::bind(&address)).ok()
            })
        });
        let starts = futures_util::future::join_all(starts).await;
        let listening: Vec<Listener> = starts
            .into_iter()
            .filter_map(|start| start.expect("joins"))
            .collect();
        assert_eq!(listening.len(), 1, "one of them listens");
        let (stopped, next) = tokio::join!(
            tokio::task::spawn_blocking(move || drop(listening)),
            async {
                loop {
                    if let Ok(next) = Listener::bind(&address).await {
                        break next;
                    }
                    tokio::task::yield_now().await;
                }
            }
        );
        stopped.expect("stopped");
        Stream::connect(&address)
            .await
            .expect("the next one listens");
        drop(next);
    }
}
