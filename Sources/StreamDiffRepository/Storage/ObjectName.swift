import StreamDiffCore

/// The names that have a meaning for the stores. A name is a relative path.
package enum ObjectName {
  package static let head = "head"
  /// See `StoredLedger`. Release 0.9.0 takes it for a foreign file, and leaves it alone.
  package static let ledger = "ledger"
  /// Written by `honorsConditions`. It stays in the repository.
  package static let probe = "probe"
  /// See `WriterTurn`.
  package static let turn = "turn"
  /// The start of the name of a file that a directory store is still writing.
  static let uploadPrefix = "tmp/upload-"
  /// Deleting this name shows whether the storage accepts deletions.
  static let unusedLeftover = uploadPrefix + String(repeating: "0", count: 16)

  /// Whether the content under this name can change, so that no cache may serve it without asking.
  package static func isMutable(_ name: String) -> Bool { [head, ledger, probe, turn].contains(name) }

  /// Whether a listed object is the remainder of an interrupted writer. Deleting it is always safe.
  package static func isLeftover(_ name: String) -> Bool {
    // A random number of 64 bits, without leading zeros.
    let digits = name.utf8.dropFirst(uploadPrefix.utf8.count)
    return name.utf8.starts(with: uploadPrefix.utf8) && (12...16).contains(digits.count)
      && digits.allSatisfy("0123456789abcdef".utf8.contains)
  }

  /// The SHA-256 with which the name of an immutable object ends, in hexadecimal.
  static func digest(in name: String) -> String? {
    name.split(separator: "-").last.flatMap { Digest(hex: $0) }?.description
  }

  /// Whether a name stays inside the repository.
  static func isValid(_ name: String) -> Bool {
    name.utf8.count <= StorageLimits.nameBytes && !name.utf8.contains(0)
      && name.utf8.split(separator: UInt8(ascii: "/"), omittingEmptySubsequences: false).allSatisfy {
        !$0.isEmpty && !$0.elementsEqual(".".utf8) && !$0.elementsEqual("..".utf8)
      }
  }
}
