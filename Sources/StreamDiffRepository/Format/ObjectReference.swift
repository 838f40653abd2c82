package import StreamDiffCore

/// Names an immutable object, and lets a reader check it.
package struct ObjectReference: Hashable, Sendable {
  package static let prefix = "objects/"

  /// The generation of the head that the object's writer had read.
  package let generation: UInt64
  /// The SHA-256 of the stored bytes.
  package let digest: Digest
  package let bytes: Int

  package init(generation: UInt64, digest: Digest, bytes: Int) {
    (self.generation, self.digest, self.bytes) = (generation, digest, bytes)
  }

  package init(naming stored: [UInt8], generation: UInt64) {
    self.init(generation: generation, digest: SHA256.digest(stored), bytes: stored.count)
  }

  package var name: String { "\(Self.prefix)\(generation)-\(digest)" }

  /// - Returns: `nil` unless `name` is exactly what some reference calls its object.
  package static func generation(ofName name: String) -> UInt64? {
    let parts = name.dropFirst(prefix.count).split(separator: "-")
    guard parts.count == 2, let generation = UInt64(parts[0]), let digest = Digest(hex: parts[1]),
      ObjectReference(generation: generation, digest: digest, bytes: 0).name == name
    else { return nil }
    return generation
  }

  func check(_ stored: [UInt8]) throws(RepositoryError) {
    guard stored.count == bytes, SHA256.digest(stored) == digest else { throw damage("fails its SHA-256") }
  }

  func damage(_ symptom: String, because cause: String? = nil) -> RepositoryError {
    RepositoryError(
      damage: "\(name) \(symptom)",
      advice: (cause.map { ", because \($0)" } ?? "")
        + "; `streamdiff repo verify` lists the damaged versions")
  }
}

/// `generation | SHA-256 | size`
extension ObjectReference {
  package func write(to writer: inout FieldWriter) {
    writer.number(generation)
    writer.digest(digest)
    writer.number(bytes)
  }

  static func read(from reader: inout FieldReader) throws(RepositoryError) -> ObjectReference {
    ObjectReference(
      generation: UInt64(try reader.number("generation")), digest: try reader.digest(),
      bytes: try reader.number("size of an object", atMost: RepositoryLimits.objectBytes))
  }
}
