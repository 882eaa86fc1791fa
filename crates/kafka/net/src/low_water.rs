//! `SO_RCVLOWAT`: the minimum number of received bytes that make a socket readable.

use bytes::BytesMut;
use rustix::net::RecvFlags;
use std::os::fd::AsFd;

/// Reads bytes below the low-water mark into the free space of the buffer. Returns the number of
/// bytes read.
pub fn read(socket: impl AsFd, buffer: &mut BytesMut) -> usize {
    let Ok(((read, _), _)) =
        rustix::net::recv(socket, buffer.spare_capacity_mut(), RecvFlags::DONTWAIT)
    else {
        return 0;
    };
    let read = read.len();
    let before = buffer.len();
    #[expect(
        unsafe_code,
        reason = "a buffer grows over bytes that others have written in no other way"
    )]
    // SAFETY: the call above has initialized `read` bytes after the end of the buffer, within its
    // capacity.
    unsafe {
        buffer.set_len(before + read);
    }
    read
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use millstream_os::{IS_PORTABLE, set_low_water};
    use rustix::event::{PollFd, PollFlags, Timespec, poll};
    use std::io::Write;
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;

    const SHORT: Duration = Duration::from_millis(20);
    const LONG: Duration = Duration::from_secs(10);

    fn is_readable(socket: &TcpStream, within: Duration) -> bool {
        let wait = Timespec {
            tv_sec: within.as_secs().cast_signed(),
            tv_nsec: within.subsec_nanos().into(),
        };
        poll(&mut [PollFd::new(socket, PollFlags::IN)], Some(&wait)).unwrap() > 0
    }

    #[test]
    fn readiness_follows_the_low_water_mark() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let mut far = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (near, _) = listener.accept().unwrap();
        assert_eq!(set_low_water(&near, 1_000), !IS_PORTABLE);
        far.write_all(&[1; 900]).unwrap();
        if IS_PORTABLE {
            return assert!(is_readable(&near, LONG), "a refused mark has no effect");
        }
        assert!(!is_readable(&near, SHORT));
        far.write_all(&[1; 100]).unwrap();
        assert!(is_readable(&near, LONG));
        assert!(set_low_water(&near, 2_000));
        assert!(!is_readable(&near, SHORT));
        let mut buffer = BytesMut::with_capacity(300);
        buffer.extend_from_slice(&[2; 100]);
        let room = buffer.capacity() - 100;
        assert_eq!(read(&near, &mut buffer), room);
        assert!(buffer[..100] == [2; 100] && buffer[100..].iter().all(|byte| *byte == 1));
        assert!(set_low_water(&near, 1));
        assert!(is_readable(&near, LONG));
        assert!(set_low_water(&near, 2_000));
        buffer.reserve(2_000);
        assert_eq!(read(&near, &mut buffer), 1_000 - room);
        assert_eq!(read(&near, &mut buffer), 0);
        drop(far);
        assert!(is_readable(&near, LONG), "the peer has closed");
    }
}
