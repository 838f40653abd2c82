import StreamDiffCore
import StreamDiffDeploy
import StreamDiffRepository

extension EntryPoints {
  /// Files that `publish` and `deploy` read.
  static let releaseFiles = [sqliteLog, trustedKeys, deathRecord, failureRecord]

  /// The first byte says whether the checksums are made valid, so that mutated frames reach the code behind them.
  static let sqliteLog = EntryPoint("sqlite-log", seeds: { SQLiteLogSamples.all }) { input, seen in
    let bytes = Array(input.dropFirst())
    let file = input.first == 0 ? bytes : SQLiteLogSamples.summed(bytes)
    guard var log = SQLiteLog(header: Array(file.prefix(SQLiteLog.headerBytes))) else {
      try require(!SQLiteLogSamples.all.contains(input), "a valid log is refused")
      return seen.note("refused")
    }
    var frames: [[UInt8]] = []
    while true {
      let frame = Array(file.dropFirst(Int(log.offset(ofFrame: frames.count))).prefix(log.frameBytes))
      let before = log.committedFrames
      guard log.add(frame: frame) else {
        try require(log.committedFrames == before, "a frame that is refused commits pages")
        break
      }
      frames.append(frame)
    }
    let commit = frames.lastIndex { SQLiteLogSamples.word($0, at: 4) > 0 }
    for (page, index) in log.committedFrames {
      guard let commit, index <= commit else { throw LawBroken("frame \(index) follows the last commit") }
      try require(
        SQLiteLogSamples.word(frames[index], at: 0) == page, "frame \(index) has another page than \(page)")
      try require(
        page <= SQLiteLogSamples.word(frames[commit], at: 4), "page \(page) lies beyond the database")
    }
    seen.note(count: frames.count)
    seen.note(count: log.committedFrames.count)
  }

  static let trustedKeys = EntryPoint(
    "trusted-keys", shape: .lines,
    dictionary: ["ed25519:", "-----BEGIN ", "#", ",", "\r", "\u{feff}"].map { Array($0.utf8) },
    seeds: { TrustedKeySamples.all }
  ) { input, seen in
    let keys: [VerifyingKey]
    do throws(RepositoryError) { keys = try TrustedKeys.parse(input) } catch {
      try require(!TrustedKeySamples.all.contains(input), "valid keys are refused")
      try require("\(error)".utf8.allSatisfy { $0 >= 0x20 }, "the message has a control character")
      return seen.note("\(error)")
    }
    try require(keys.count <= TrustedKeys.maximumCount, "\(keys.count) keys")
    try require(Set(keys.map(\.description)).count == keys.count, "a key is listed twice")
    try require(
      (try? TrustedKeys.parse(Array(TrustedKeys.text(of: keys).utf8))) == keys, "the keys do not read back")
    seen.note(count: keys.count)
  }

  static let deathRecord = EntryPoint(
    "death-record",
    seeds: { [Array("attempt 3 - deaths 2 \(SHA256.digest([2])) 4 5 1048576 memory 77 12".utf8)] }
  ) { input, seen in
    guard var record = DeathRecord(text: String(decoding: input, as: UTF8.self)) else {
      return seen.note("refused")
    }
    record.noteDeath(savedBytes: .max, on: DeathRecord.Host(boot: 77, memoryKills: 13))
    try require(DeathRecord(text: record.text) == record, "the record does not read back")
    seen.note(count: record.failure(memoryBytes: 1)?.message.count ?? 0)
  }

  /// The input is the list of fields. It gets the magic and a valid checksum, so that the parser sees it.
  static let failureRecord = EntryPoint("failure-record", seeds: { FailureRecordSamples.all }) {
    input, seen in
    let body = Array("SDFAIL01".utf8) + input
    let checksum = CRC32C(body).rawValue
    try require(
      FailureRecord(decoding: body + [UInt8](littleEndian: ~checksum)) == nil, "a wrong checksum is accepted")
    guard let record = FailureRecord(decoding: body + [UInt8](littleEndian: checksum)) else {
      try require(!FailureRecordSamples.all.contains(input), "a valid record is refused")
      return seen.note("refused")
    }
    try require(FailureRecord(decoding: record.encode()) == record, "the record does not read back")
    seen.note(count: record.encode().count)
  }
}

private enum SQLiteLogSamples {
  private static let pageBytes = SQLiteLog.smallestPage
  private static let salt: [UInt32] = [7, 9]

  /// Each frame has its page, and the size of the database if it commits.
  static let all = [[(1, 0), (2, 2), (2, 0)], [(3, 3), (1, 1)]].map { (frames: [(UInt32, UInt32)]) in
    let header = bytes([0x377f_0683, 3_007_000, UInt32(pageBytes), 0] + salt + [0, 0])
    return [1] + header
      + frames.flatMap { bytes([$0, $1] + salt + [0, 0]) + Array(repeating: 5, count: pageBytes) }
  }

  static func word(_ bytes: [UInt8], at offset: Int) -> UInt32 {
    bytes[offset..<offset + 4].reduce(0) { $0 << 8 | UInt32($1) }
  }

  /// Writes the big-endian checksums of a log with the smallest pages.
  static func summed(_ log: [UInt8]) -> [UInt8] {
    var log = log
    var sums: (UInt32, UInt32) = (0, 0)
    func sum(_ ranges: Range<Int>..., into place: Int) {
      for offset in ranges.flatMap({ stride(from: $0.lowerBound, to: $0.upperBound, by: 8) }) {
        sums.0 &+= word(log, at: offset) &+ sums.1
        sums.1 &+= word(log, at: offset + 4) &+ sums.0
      }
      log.replaceSubrange(place..<place + 8, with: bytes([sums.0, sums.1]))
    }
    guard log.count >= SQLiteLog.headerBytes else { return log }
    sum(0..<24, into: 24)
    let frameBytes = SQLiteLog.frameHeaderBytes + pageBytes
    for start in stride(from: SQLiteLog.headerBytes, through: log.count - frameBytes, by: frameBytes) {
      sum(start..<start + 8, start + SQLiteLog.frameHeaderBytes..<start + frameBytes, into: start + 16)
    }
    return log
  }

  private static func bytes(_ words: [UInt32]) -> [UInt8] {
    words.flatMap { [UInt8](littleEndian: $0.byteSwapped) }
  }
}

private enum TrustedKeySamples {
  private static let secrets = [UInt8(7), 8].map { byte in
    let prefix: [UInt8] = [0x30, 0x2e, 2, 1, 0, 0x30, 5, 6, 3, 0x2b, 0x65, 0x70, 4, 0x22, 4, 0x20]
    let body = Base64.encode(prefix + [UInt8](repeating: byte, count: 32))
    return Array("-----BEGIN PRIVATE KEY-----\n\(body)\n-----END PRIVATE KEY-----\n".utf8)
  }
  private static let keys = secrets.compactMap { SigningKey(pem: $0)?.verifyingKey }

  static let all = [
    Array(TrustedKeys.text(of: keys).utf8), Array("# ours\r\n\(keys[0])\r\n".utf8) + secrets[0],
    keys.flatMap(\.pem),
  ]
}

private enum FailureRecordSamples {
  private static let content = MachineReport.Content(version: 3, root: SHA256.digest([3]))

  static let all: [[UInt8]] = {
    var record = FailureRecord()
    record.hasSeenHalt = true
    record[objectionsTo: content] = [.unhealthy, .withdrawn]
    record.rejections = [
      DeploymentRecord.Rejection(content: content, tree: "000003-v3", reason: "exit code 1")
    ]
    let fields = Array(record.encode().dropFirst(8).dropLast(4))
    return [fields, fields + [9, 1, 0, 0, 0, 7]]
  }()
}
