/// Who may enter the top directory of a pushed tree. No root covers it, so equal files have equal roots wherever they lie.
///
/// A pull gives this mode to a destination that it creates, and an existing one keeps its own. `push --repo` does not
/// record it, so the destination of a private tree must be created with `mkdir -m 700` before such a pull.
package struct TopMode: Hashable, Sendable {
  /// All rights of the owner, and those that the directory grants its group and others.
  package let bits: UInt16

  package static let open: TopMode = TopMode(ofDirectory: 0o777)
  package static let closed: TopMode = TopMode(ofDirectory: 0o700)

  /// A directory that others can list and enter is `open`, whatever its other bits are.
  package init(ofDirectory mode: UInt16) { bits = mode & 0o005 == 0o005 ? 0o777 : mode & 0o077 | 0o700 }

  /// The rights that both modes grant.
  package func intersection(_ other: TopMode) -> TopMode { TopMode(ofDirectory: bits & other.bits) }
}

/// The top modes of a keyspace's versions. A server stores them as one value in `KeyspaceName.reserved`, with a line for each
/// change: the first version that has the mode, a space, and the mode in octal.
///
/// A push that names no mode changes nothing, so its version has the mode of the one before. The value needs no feature
/// level, and travels in snapshots, exports and `repo backup --all`.
package struct TopModeHistory: Hashable, Sendable {
  private struct Change: Hashable {
    let version: UInt64
    let mode: TopMode
  }

  /// Beyond this, the two oldest changes become one with the narrower mode.
  package static let maximumChanges: Int = 256

  /// By ascending version. Versions before the first change are open.
  private var changes: [Change] = []

  package init() {}

  package static func key(of keyspace: KeyspaceName) -> [UInt8] { Array("top-mode/\(keyspace)".utf8) }

  /// - Parameter version: `nil` for the content of a keyspace without versions.
  package func mode(of version: UInt64?) -> TopMode {
    changes.last { $0.version <= version ?? .max }?.mode ?? .open
  }

  /// Gives a version and all later ones a mode.
  /// - Parameter version: 0 for a keyspace without versions.
  package mutating func set(_ mode: TopMode, from version: UInt64) {
    changes.removeAll { $0.version >= version }
    if self.mode(of: version) != mode { changes.append(Change(version: version, mode: mode)) }
    guard changes.count > Self.maximumChanges else { return }
    let oldest = changes.removeFirst()
    changes[0] = Change(version: oldest.version, mode: oldest.mode.intersection(changes[0].mode))
  }

  /// Empty if every version is open.
  package var encoded: [UInt8] {
    changes.flatMap { Array("\($0.version) \(String($0.mode.bits, radix: 8))\n".utf8) }
  }

  /// An unreadable value makes every version private.
  package init(decoding bytes: [UInt8]) {
    for line in bytes.split(separator: UInt8(ascii: "\n")) {
      let words = String(decoding: line, as: UTF8.self).split(separator: " ")
      guard words.count == 2, let version = UInt64(words[0]), let bits = UInt16(words[1], radix: 8) else {
        set(.closed, from: 0)
        return
      }
      set(TopMode(ofDirectory: bits), from: version)
    }
  }
}
