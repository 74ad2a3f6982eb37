use super::*;

const ALGORITHMS: [Algorithm; 2] = [Algorithm::Zlib, Algorithm::Zstd];

fn packet(sequence_id: u8, payload: &[u8]) -> Vec<u8> {
    [&payload.len().to_le_bytes()[..3], &[sequence_id], payload].concat()
}

/// Returns a frame whose header announces `plain_length` bytes after decompression.
fn frame(id: u8, body: &[u8], plain_length: usize) -> BytesMut {
    let header = [&body.len().to_le_bytes()[..3], &[id], &plain_length.to_le_bytes()[..3]].concat();
    BytesMut::from(&[&header, body].concat()[..])
}

fn frame_ids(mut frames: &[u8]) -> Vec<u8> {
    let mut ids = Vec::new();
    while !frames.is_empty() {
        ids.push(frames[FRAME_SEQUENCE_ID]);
        frames = &frames[FRAME_HEADER_BYTES + read_length(frames)..];
    }
    ids
}

fn receive(protocol: &mut CompressedProtocol, mut frames: BytesMut) -> io::Result<BytesMut> {
    let mut plain = BytesMut::new();
    while protocol.decode(&mut frames, &mut plain)? {}
    Ok(plain)
}

#[test]
fn a_frame_must_have_exactly_its_announced_length() {
    let plain = packet(1, &vec![7; 1 << 20]);
    for algorithm in ALGORITHMS {
        let mut body = vec![0; plain.len()];
        let length = algorithm.compress(&plain, &mut body).unwrap();
        body.truncate(length);
        let decode = |body: &[u8], announced| {
            receive(&mut CompressedProtocol::new(algorithm), frame(1, body, announced))
        };

        assert_eq!(decode(&body, plain.len()).unwrap().len(), plain.len());
        for announced in [100, plain.len() - 1, plain.len() + 1] {
            assert_eq!(
                decode(&body, announced).unwrap_err().kind(),
                io::ErrorKind::InvalidData,
                "{announced}"
            );
        }
        assert!(decode(&body[..length - 1], plain.len()).is_err());
        assert!(decode(b"not compressed", plain.len()).is_err());
    }
}

#[test]
fn each_command_begins_with_frame_zero() {
    let mut protocol = CompressedProtocol::new(Algorithm::Zlib);
    // COM_STMT_CLOSE has no response, so the next command can follow in the same bytes.
    let commands = [packet(0, b"\x19\x01\0\0\0"), packet(0, &vec![b' '; 2 * MAX_SENT_FRAME_BYTES])].concat();
    assert_eq!(frame_ids(&protocol.encode(&commands)), [0, 0, 1, 2]);
}

#[test]
fn a_file_is_no_command_even_at_packet_zero() {
    let mut protocol = CompressedProtocol::new(Algorithm::Zstd);
    protocol.encode(&packet(0, b"\x03LOAD DATA"));
    let mut results = packet(9, b"\0").repeat(254);
    results.extend(packet(9, b"\xFBrows"));
    let plain = receive(&mut protocol, frame(1, &results, 0)).unwrap();
    assert!(plain.ends_with(&packet(255, b"\xFBrows")));

    assert_eq!(frame_ids(&protocol.encode(&packet(0, b"1\n"))), [2]);
    assert_eq!(frame_ids(&protocol.encode(&packet(1, b""))), [3]);
    assert_eq!(receive(&mut protocol, frame(4, &packet(4, b"\0"), 0)).unwrap(), packet(2, b"\0"));
    assert_eq!(frame_ids(&protocol.encode(&packet(0, b"\x0E"))), [0]);
}

#[test]
fn the_bounds_of_frames_do_not_matter() {
    let packets = [packet(0, b"first"), packet(1, b""), packet(2, &[5; 300])].concat();
    for size in 1..10 {
        let frames = BytesMut::from_iter(packets.chunks(size).flat_map(|part| frame(0, part, 0)));
        assert_eq!(receive(&mut CompressedProtocol::new(Algorithm::Zlib), frames).unwrap(), packets);
    }
}
