//! The sockets that workers accept on.

use daemon_base::sys::sockets::BALANCES_PORTS;
use std::{
    io,
    net::{SocketAddr, TcpListener},
};

/// Binds one socket a runtime to the same address (SO_REUSEPORT), after making sure that nobody else has it. Where the
/// kernel would not spread connections over them, all runtimes accept on one socket.
pub(super) fn bind(address: SocketAddr, runtimes: usize) -> anyhow::Result<Vec<TcpListener>> {
    use socket2::{Domain, Protocol, SockAddr, Socket, Type};
    let open = || {
        let domain = Domain::for_address(address);
        let socket = Socket::new(domain, Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        Ok::<_, io::Error>(socket)
    };
    let listen = |socket: Socket, address: &SockAddr| {
        socket.set_nonblocking(true)?;
        socket.bind(address)?;
        socket.listen(1024)?;
        Ok::<_, io::Error>(TcpListener::from(socket))
    };
    if !BALANCES_PORTS {
        let shared = listen(open()?, &address.into())?;
        return (0..runtimes).map(|_| Ok(shared.try_clone()?)).collect();
    }
    // Without SO_REUSEPORT first: a second gateway must not share the port unseen. This socket does not listen: clients that it
    // accepted would be reset.
    let probe = open()?;
    probe.bind(&address.into())?;
    let bound = probe.local_addr()?;
    drop(probe);
    (0..runtimes)
        .map(|_| {
            let socket = open()?;
            daemon_base::sys::share_port(&socket)?;
            Ok(listen(socket, &bound)?)
        })
        .collect()
}

/// The URL at which a browser on this machine reaches the endpoints without TLS, if there is one.
pub(super) fn local_url(
    listeners: &[daemon_base::settings::Listener],
    bound: &[SocketAddr],
) -> Option<String> {
    let mut all = listeners.iter().zip(bound);
    all.find_map(|(listener, address)| {
        let is_plain = listener.serve.mcp && listener.tls.is_none() && listener.proxies.is_empty();
        match address.ip() {
            ip if is_plain && ip.is_loopback() => Some(format!("http://{address}")),
            ip if is_plain && ip.is_unspecified() => {
                Some(format!("http://localhost:{}", address.port()))
            }
            _ => None,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        net::TcpStream,
        sync::atomic::{AtomicBool, Ordering::Relaxed},
        time::Duration,
    };

    #[test]
    fn a_port_in_use_is_not_shared() {
        let first = bind(([127, 0, 0, 1], 0).into(), 2).unwrap();
        let address = first[0].local_addr().unwrap();
        assert_eq!(first[1].local_addr().unwrap(), address);
        assert!(bind(address, 1).is_err());
    }

    #[test]
    fn clients_that_connect_while_the_sockets_are_bound_are_accepted() {
        // Clients have 127.0.0.1, and none can connect to itself by accident.
        let address = bind(([127, 0, 0, 2], 0).into(), 1).unwrap()[0]
            .local_addr()
            .unwrap();
        for _ in 0..200 {
            let is_bound = AtomicBool::new(false);
            std::thread::scope(|scope| {
                let client = scope.spawn(|| {
                    let mut clients = Vec::new();
                    while !is_bound.load(Relaxed) {
                        clients.extend(TcpStream::connect(address));
                    }
                    clients
                });
                let socket = bind(address, 1).unwrap().remove(0);
                is_bound.store(true, Relaxed);
                let clients = client.join().unwrap();
                socket.set_nonblocking(false).unwrap();
                let patience = Some(Duration::from_secs(1));
                socket2::SockRef::from(&socket)
                    .set_read_timeout(patience)
                    .unwrap();
                let accepted = clients.iter().filter(|_| socket.accept().is_ok());
                assert_eq!(accepted.count(), clients.len());
            });
        }
    }
}
