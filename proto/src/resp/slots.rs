//! The hash slots of Redis Cluster.

/// The number of hash slots.
pub const SLOTS: u16 = 16_384;

/// Returns a key's slot. If the key has a non-empty hash tag in braces, only the tag is hashed.
#[must_use]
pub fn slot_of(key: &[u8]) -> u16 {
    let step = |crc: u16, byte: &u8| (crc << 8) ^ CRC16[usize::from(crc.to_be_bytes()[0] ^ byte)];
    hash_tag(key).unwrap_or(key).iter().fold(0, step) % SLOTS
}

fn hash_tag(key: &[u8]) -> Option<&[u8]> {
    let rest = &key[key.iter().position(|byte| *byte == b'{')? + 1..];
    Some(&rest[..rest.iter().position(|byte| *byte == b'}')?]).filter(|tag| !tag.is_empty())
}

/// The table of CRC-16/XMODEM.
const CRC16: [u16; 256] = {
    let mut table = [0; 256];
    let mut byte = 0_u16;
    while byte < 256 {
        let mut crc = byte << 8;
        let mut bit = 0;
        while bit < 8 {
            crc = (crc << 1) ^ ((crc >> 15) * 0x1021);
            bit += 1;
        }
        table[byte as usize] = crc;
        byte += 1;
    }
    table
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slots_follow_the_cluster_specification() {
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!(slot_of(b"{user}.name"), slot_of(b"user"));
        assert_eq!(slot_of(b"a{{b}}c"), slot_of(b"{b"));
        assert_eq!(hash_tag(b"a{}{b}"), None);
    }
}
