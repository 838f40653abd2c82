import StreamDiffCore

/// Operations that neither a pull nor a server may accept into a directory.
struct HostilePut: Sendable, CustomStringConvertible {
  let description: String
  let operations: [KeyOperation]

  private static let content = PeerOperation.content

  static let all: [HostilePut] = hostilePaths + hostileRecords

  private static let hostilePaths: [HostilePut] = [
    "..", "../out", "a/../../out", "/out", "a//out", "./out", "a/.", "", "/",
    ".streamdiff-0123456789abcdef.part", String(repeating: "n", count: 256),
  ].map { path in
    let operations = [
      PeerOperation.put("a/", PeerOperation.directory),
      PeerOperation.put(path, PeerOperation.file([content])),
      PeerOperation.piece(path, content),
    ]
    return HostilePut(description: "the path '\(path.prefix(40))'", operations: operations)
  }

  private static let hostileRecords: [HostilePut] = [
    hostile("a NUL in a path", PeerOperation.put("o\u{0}ut", PeerOperation.file([content]))),
    hostile(
      "a piece without a record whose digest is not that of its key",
      PeerOperation.piece("out", [1], named: content)),
    hostile(
      "a piece whose digest is not that of its key", PeerOperation.put("out", PeerOperation.file([content])),
      PeerOperation.piece("out", [1], named: content)),
    hostile("sizes that do not add up", PeerOperation.put("out", PeerOperation.file([content], size: 9))),
    hostile("a directory's record at a file's path", PeerOperation.put("out", PeerOperation.directory)),
    hostile(
      "an unknown format", PeerOperation.put("out", [2] + Array(PeerOperation.file([content]).dropFirst()))),
    hostile("an empty record", PeerOperation.put("out", [])),
    hostile("a link without a target", PeerOperation.put("out", PeerOperation.link(""))),
  ]

  private static func hostile(_ description: String, _ operations: KeyOperation...) -> HostilePut {
    HostilePut(description: description, operations: operations)
  }
}
