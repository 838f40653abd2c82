/// The epochs of a mirror's source. The source sends them, so that the target can check its past before it attaches.
///
///     term u64 LE | `EpochHistory.encode`
///
/// A source that has had more leaders since the target's last round than these epochs cover cannot prove that it
/// continues that history. The mirror then needs `--accept-loss`.
package struct MirrorPast: Hashable, Sendable {
  package let epochs: EpochHistory
  /// The term of the source's last applied entry.
  let term: Term

  package init(_ epochs: EpochHistory, term: Term) {
    self.epochs = epochs
    self.term = term
  }

  package func encode() -> [UInt8] { [UInt8](littleEndian: term.rawValue) + epochs.encode() }

  package init?(decoding bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    guard let term = reader.u64(), let epochs = EpochHistory(reading: &reader), reader.remaining == 0 else {
      return nil
    }
    self.init(epochs, term: Term(term))
  }
}

extension EpochHistory {
  /// Whether this state once had the epoch, even if its group id has changed since.
  func contains(_ id: EpochID?) -> Bool { epochs.contains { $0.id == id } }
}
