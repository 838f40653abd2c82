import StreamDiffCore
import StreamDiffService

extension EntryPoints {
  static let recordLine = EntryPoint(
    "record-line", dictionary: AdapterSamples.words + ["]", "true", "-1.5e+3"].map { Array($0.utf8) },
    seeds: { AdapterSamples.lines + [Array(#"{"a":[{"key":null},[],false],"key":-0.5E2}"#.utf8)] }
  ) { input, seen in
    seen.note(InputDiagnosis(head: input, hasKey: true)?.adviceForSource ?? "no advice")
    var entry: [UInt8] = []
    let strict = input.withUnsafeBytes { (try? EntryLine($0, into: &entry))?.keyBytes }
    var buffer: [UInt8] = []
    do {
      let keyBytes = try input.withUnsafeBytes {
        try RecordLine.append($0, keyedBy: Array("key".utf8), to: &buffer)
      }
      try require(1...Limits.keyBytes ~= keyBytes, "a key of \(keyBytes) bytes")
      try require(buffer[keyBytes...] == input[...], "the value is not the line")
      if let strict {
        try require(entry[..<strict] == buffer[..<keyBytes], "the two parsers find different keys")
      }
      seen.note(count: keyBytes)
    } catch let problem as JSONProblem {
      try require(1...input.count + 1 ~= problem.column, "column \(problem.column) of \(input.count)")
      try require(strict == nil || problem.reason.hasPrefix("no field"), "valid JSON is refused: \(problem)")
      seen.note(String(problem.reason.prefix(12)))
    }
  }

  /// The input is the body of a cache file. It gets a valid checksum, so that the parser sees it.
  static let scanCache = EntryPoint("scan-cache", seeds: { LocalFileSamples.caches }) { input, seen in
    let body = Array("SDSCAN02".utf8) + input
    let checksum = CRC32C(body).rawValue
    try require(
      CachedScan(decoding: body + [UInt8](littleEndian: ~checksum)) == nil, "a wrong checksum is accepted")
    guard let scan = CachedScan(decoding: body + [UInt8](littleEndian: checksum)) else {
      try require(!LocalFileSamples.caches.contains(input), "a valid cache is refused")
      return seen.note("refused")
    }
    seen.note(count: scan.count)
  }

  /// The changes in the record of a pull.
  static let pullRecord = EntryPoint(
    "pull-record", maximumBytes: 400,
    seeds: { [([7, 15, 0, 23, 7, 0, 0, 0, 31, 1] as [UInt64]).flatMap { [UInt8](littleEndian: $0) }] }
  ) { input, seen in
    func changes(in bytes: [UInt8]) -> Set<ArraySlice<UInt8>> {
      Set(stride(from: 0, to: bytes.count, by: 16).map { bytes[$0..<$0 + 16] })
    }
    let shortest = RecordedFiles(decoding: input[...]).encode()
    try require(shortest.count <= input.count, "a rewritten record has grown")
    let again = RecordedFiles(decoding: shortest[...]).encode()
    try require(changes(in: again) == changes(in: shortest), "a rewritten record says something else")
    seen.note(count: shortest.count / 16)
  }

  static let accessList = EntryPoint(
    "access-list", maximumBytes: 200,
    seeds: {
      [[2, 0, 0, 0, 2, 0, 5, 0, 7, 0, 0, 0, 4, 0, 4, 0, 255, 255, 255, 255, 16, 0, 7, 0, 0, 0, 0, 0]]
    }
  ) { input, seen in
    guard let list = AccessList(decoding: input) else { return seen.note("refused") }
    try require(list.narrowing(0o2764) & ~0o2764 == 0, "a mode gains a bit")
    try require(list.narrowing(0o2764) & ~0o77 == 0o2700, "the owner loses a right")
    let encoded = list.encoded(mode: 0o764)
    try require(AccessList(decoding: encoded)?.encoded(mode: 0o764) == encoded, "an encoding is not stable")
    seen.note(count: encoded.count / 8)
  }

  static let pathText = EntryPoint(
    "path-text", maximumBytes: 200, seeds: { [Array("a\\xff/é\u{10feff}".utf8), [0x63, 0xe9, 0xf4, 0x8f]] }
  ) { input, seen in
    let text = PathText.string(input)
    try require(PathText.bytes(text) == input, "a path changes on its way through a string")
    seen.note(count: text.utf8.count - input.count)
  }
}

enum LocalFileSamples {
  private static func zeros(_ count: Int) -> [UInt8] { Array(repeating: 0, count: count) }
  private static func joined(_ parts: [UInt8]...) -> [UInt8] { parts.flatMap(\.self) }

  /// A hard link to "a" with one extended attribute.
  private static let attributes = joined(
    zeros(21), [1, 0, 0x61, 1, 0, 6], Array("user.a".utf8), [1, 0, 0, 0, 7])

  /// An empty file with those attributes, a device, and a directory.
  static let archiveRecords = [
    joined([1, 1, 1, 0xa4, 1], attributes, zeros(13)),
    joined([1, 1, 1, 0xa4, 1], zeros(20), [2, 3, 1], zeros(23)),
    joined([1, 2, 1, 0xed, 1], zeros(25)),
  ]

  static let caches = [cache, cacheOfPull]

  /// A file of one piece that a pull wrote, and one leaf.
  static let cacheOfPull = joined(
    [1], zeros(7), [1, 0, 0x62, 0xa4, 1, 1, 8], zeros(56),
    [1, 0, 0, 0], zeros(32), [9], zeros(7), [0, 0, 50, 0, 0, 3], zeros(48))

  /// A link, a file of one piece, and one leaf.
  static let cache = joined(
    [2], zeros(7), [1, 0, 0x61, 0xff, 1, 3, 0, 1, 0, 0x62], [1, 0, 0x62, 0xa4, 1, 1, 3], zeros(48),
    attributes,
    [1, 0, 0, 0], zeros(32), [9], zeros(7), [0, 0, 50, 0, 0, 3], zeros(48))
}
