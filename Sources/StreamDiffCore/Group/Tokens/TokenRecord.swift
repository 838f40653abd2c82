/// A grant, a revocation or the listing of a member's key, signed with the CA's key. The group keeps these records in
/// `KeyspaceName.reserved`.
///
///     "SDTOKN01" | the line of roles.conf, as u16 size and text | setup u64 | serial u64 | issued u64 | expires u64 | signature
///
/// Numbers are little-endian, and zero in a revocation. The signature is ECDSA with SHA-256, in DER, of all bytes before it.
package struct TokenRecord: Hashable, Sendable {
  /// Seconds since 1970.
  package struct Dates: Hashable, Sendable {
    package let issued: UInt64
    package let expires: UInt64

    package init(issued: UInt64, expires: UInt64) {
      self.issued = issued
      self.expires = expires
    }
  }

  package static let keyPrefix: [UInt8] = Array("token/".utf8)
  package static let maximumBytes: Int = 1024
  /// The records that a member reads. A full `roles.conf` has about a fifth as many lines.
  package static let maximumCount: Int = 100_000
  package static let maximumFileBytes: Int = 64 << 20

  private static let magic: [UInt8] = Array("SDTOKN01".utf8)

  package let rule: TokenRule
  /// The id of the setup directory that has issued the grant.
  package let setup: UInt64
  package let serial: UInt64
  package let dates: Dates
  package let bytes: [UInt8]
  private let signedCount: Int

  package init(
    _ rule: TokenRule, setup: UInt64 = 0, serial: UInt64 = 0, dates: Dates = Dates(issued: 0, expires: 0),
    signedBy sign: ([UInt8]) -> [UInt8]
  ) {
    var message = Self.magic + rule.description.encodedText
    for number in [setup, serial, dates.issued, dates.expires] { message.append(littleEndian: number) }
    self.rule = rule
    self.setup = setup
    self.serial = serial
    self.dates = dates
    bytes = message + sign(message)
    signedCount = message.count
  }

  /// Does not verify the signature.
  package init?(decoding bytes: [UInt8]) {
    guard bytes.count <= Self.maximumBytes, bytes.starts(with: Self.magic) else { return nil }
    var reader = LittleEndianReader(bytes.dropFirst(Self.magic.count))
    guard let line = reader.text(.u16), let rule = TokenRule(line), let setup = reader.u64(),
      let serial = reader.u64(), let issued = reader.u64(), let expires = reader.u64(), serial <= UInt32.max
    else { return nil }
    self.rule = rule
    self.setup = setup
    self.serial = serial
    self.bytes = bytes
    dates = Dates(issued: issued, expires: expires)
    signedCount = Self.magic.count + 2 + line.utf8.count + 4 * 8
  }

  package var signedBytes: [UInt8] { Array(bytes[..<signedCount]) }
  package var signature: [UInt8] { Array(bytes[signedCount...]) }

  /// Keeps records from replacing each other. Readers ignore it, so a record means the same under any key.
  package var key: [UInt8] {
    let kind = rule.isRevocation ? "revoked" : String(setup, radix: 16)
    return Self.keyPrefix + Array("\(rule.name)/\(kind)".utf8)
  }

  package static func == (a: TokenRecord, b: TokenRecord) -> Bool { a.bytes == b.bytes }
  package func hash(into hasher: inout Hasher) { hasher.combine(bytes) }

  /// A file has one record on each line, in Base64, so damage to one line loses no other.
  package static func file(of records: [TokenRecord]) -> [UInt8] {
    Array(records.map { Base64.encode($0.bytes, isPadded: false) + "\n" }.joined().utf8)
  }

  package static func all(inFile bytes: [UInt8]) -> (records: [TokenRecord], damagedLines: Int) {
    let lines = bytes.split { $0 == UInt8(ascii: "\n") || $0 == UInt8(ascii: "\r") }
    let records = lines.compactMap { line -> TokenRecord? in
      var bytes = Array(line)
      guard Base64.decode(&bytes, isStrict: false) else { return nil }
      return TokenRecord(decoding: bytes)
    }
    return (records, lines.count - records.count)
  }
}
