/// The parts of the patch format that some releases cannot decode. A receiver states those that it has, and a patch records
/// those that it needs.
package struct PatchAbilities: OptionSet, Hashable, Sendable {
  /// Frames of `DenseCodec`, which release 0.3.0 lacks.
  package static let denseFrames: Self = Self(rawValue: 1)
  /// Files of over 2²⁰ pieces, which release 0.4.0 lacks.
  package static let longLists: Self = Self(rawValue: 2)
  /// Frames of `WordDifferences`, which release 0.4.0 lacks.
  package static let wordFrames: Self = Self(rawValue: 4)
  /// Frames of `DeflateFrame`, which release 0.5.0 lacks.
  package static let deflateFrames: Self = Self(rawValue: 8)
  /// Steps of patches, and instructions of deltas, for `HeldPieces`, which release 0.5.0 lacks.
  package static let heldPieces: Self = Self(rawValue: 16)
  /// What release 0.5.0 decodes.
  package static let beforeDeflate: Self = [.denseFrames, .longLists, .wordFrames]
  package static let all: Self = [.beforeDeflate, .deflateFrames, .heldPieces]

  package let rawValue: UInt32

  package init(rawValue: UInt32) { self.rawValue = rawValue }

  /// Every set of known abilities that includes this one.
  var supersets: [Self] {
    (0...Self.all.rawValue).map(Self.init).filter { $0.isSuperset(of: self) }
  }
}
