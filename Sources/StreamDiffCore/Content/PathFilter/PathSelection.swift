/// The files and directories of a directory keyspace to which a transfer is limited. The directories above them belong to the
/// selection too, but not their other contents.
package struct PathSelection: Hashable, Sendable {
  package struct Problem: Error, Hashable, Sendable, CustomStringConvertible {
    package let description: String
  }

  /// The limits keep a hello small, and bound the time that `includes` takes.
  package static let maximumPaths = 256
  package static let maximumBytes = 64 << 10

  private static let slash = UInt8(ascii: "/")

  /// Normalized, sorted and distinct. One may lie below another, and must exist all the same.
  package let paths: [[UInt8]]
  /// The directories above `paths` that are not selected themselves. Each ends in "/", and the top directory is empty.
  package let ancestors: Set<[UInt8]>
  private let outermost: [[UInt8]]

  package init(_ given: [[UInt8]]) throws(Problem) {
    guard (1...Self.maximumPaths).contains(given.count),
      given.reduce(0, { $0 + $1.count }) <= Self.maximumBytes
    else {
      throw Problem(description: "give 1 to \(Self.maximumPaths) paths, of \(Self.maximumBytes) bytes in all")
    }
    let paths = Set(try given.map(Self.normalized)).sorted { KeyOrder.precedes($0, $1) }
    self.paths = paths
    outermost = paths.filter { path in !paths.contains { $0 != path && Self.isAtOrBelow(path, $0) } }
    let above = outermost.flatMap { path in
      path.indices.filter { path[$0] == Self.slash }.map { Array(path[...$0]) }
    }
    ancestors = Set(above + [[]])
  }

  /// Drops "." names and repeated, leading and trailing slashes.
  /// - Throws: for the top directory, which an unset shell variable would name, and for "..".
  package static func normalized(_ path: [UInt8]) throws(Problem) -> [UInt8] {
    func problem(_ reason: String) -> Problem {
      Problem(description: "'\(printable(path.prefix(200)))' \(reason)")
    }
    let names = path.split(separator: slash).filter { !$0.elementsEqual(".".utf8) }
    guard !names.isEmpty else {
      throw problem("names no part of the keyspace; omit the option for all of it")
    }
    guard !names.contains(where: { $0.elementsEqual("..".utf8) }) else {
      throw problem("contains \"..\"; write the path from the top of the keyspace")
    }
    guard !path.contains(0) else { throw problem("contains a NUL") }
    guard path.count < Limits.keyBytes else { throw problem("is longer than any path of a keyspace") }
    return Array(names.joined(separator: [slash]))
  }

  /// - Parameter path: ends in "/" for a directory.
  package func includes(_ path: some Collection<UInt8>) -> Bool {
    outermost.contains { Self.isAtOrBelow(path, $0) } || ancestors.contains(Array(path))
  }

  /// Whether a directory of this name would be one of the `ancestors`.
  package func leadsThrough(_ path: some Collection<UInt8>) -> Bool {
    ancestors.contains(Array(path) + [Self.slash])
  }

  /// The keys of all included paths, as disjoint ranges in key order. A key is a path, a NUL, and possibly more.
  package var ranges: [KeyRange] {
    let exact = (ancestors + outermost).map { KeyRange(from: $0 + [0], to: $0 + [1]) }
    let below = outermost.map { KeyRange(from: $0 + [Self.slash], to: $0 + [Self.slash + 1]) }
    return (exact + below).sorted { KeyOrder.precedes($0.lower, $1.lower) }
  }

  private static func isAtOrBelow(_ path: some Collection<UInt8>, _ other: [UInt8]) -> Bool {
    path.starts(with: other) && (path.dropFirst(other.count).first ?? slash) == slash
  }
}
