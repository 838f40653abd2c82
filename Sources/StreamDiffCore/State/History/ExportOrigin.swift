/// The history that an export was taken from. With it, a client can tell without a server whether one export continues another.
///
///     version u8 = 1 | has group u8 | [group 16] | term u64 LE | `EpochHistory.encode`
package struct ExportOrigin: Hashable, Sendable {
  package static let version: UInt8 = 1

  /// `nil` if a single server could not store an id.
  package let group: GroupID?
  /// The term of the last entry in the export.
  let term: Term
  let epochs: EpochHistory

  package init(group: GroupID?, term: Term, epochs: EpochHistory) {
    self.group = group
    self.term = term
    self.epochs = epochs
  }

  /// How an index of another state relates to the past of this one, which ends at `applied`.
  package func ancestry(of index: LogIndex, in epoch: EpochID?, applied: LogIndex) -> Ancestry {
    epochs.ancestry(of: index, in: epoch, applied: EntryID(applied, term: term))
  }

  /// The epoch of an applied entry; `nil` if none is recorded.
  package func epoch(at index: LogIndex) -> EpochID? { epochs.epoch(at: index) }

  package func encode() -> [UInt8] {
    var bytes: [UInt8] = [Self.version, group == nil ? 0 : 1]
    bytes += group?.bytes ?? []
    bytes.append(littleEndian: term.rawValue)
    return bytes + epochs.encode()
  }

  /// Reads what follows the version.
  package init?(reading reader: inout LittleEndianReader) {
    guard let hasGroup = reader.u8(), hasGroup <= 1,
      let group = reader.take(Int(hasGroup) * GroupID.byteCount), let term = reader.u64(),
      let epochs = EpochHistory(reading: &reader)
    else { return nil }
    self.init(group: GroupID(bytes: Array(group)), term: Term(term), epochs: epochs)
  }
}

/// What an export file holds, and where that came from.
package struct ExportContent: Sendable {
  package let manifest: SnapshotManifest
  /// `nil` if the file records none.
  package let origin: ExportOrigin?

  package init(_ manifest: SnapshotManifest, origin: ExportOrigin?) {
    self.manifest = manifest
    self.origin = origin
  }

  package var history: HistoryID? {
    origin?.group.map { HistoryID(group: $0, epoch: origin?.epochs.epoch(at: manifest.index)) }
  }

  /// Why `former` must be kept when this export replaces it; `nil` if this export is a later version of the same data.
  /// - Parameter hasExpired: whether all keys of a keyspace in `former` have passed their deadlines.
  package func reasonToKeep(
    _ former: ExportContent, hasExpired: (SnapshotManifest.Keyspace) -> Bool = { _ in false }
  ) -> String? {
    if let reason = reasonInHistory(toKeep: former) { return reason }
    if former.manifest.index > manifest.index {
      return "its index \(former.manifest.index.rawValue) is higher than \(manifest.index.rawValue)"
    }
    if let lost = former.manifest.keyspaces.first(where: { manifest[$0.name] == nil }) {
      return "it has keyspace \(lost.name), which the new export lacks"
    }
    let emptied = former.manifest.keyspaces.first {
      $0.entries > 0 && manifest[$0.name]?.entries == 0 && !hasExpired($0)
    }
    return emptied.map { "it has entries in keyspace \($0.name), which is now empty" }
  }

  private func reasonInHistory(toKeep former: ExportContent) -> String? {
    // Otherwise every export without an origin would leave a file behind.
    if origin == nil, former.origin == nil { return nil }
    guard let origin, let earlier = former.origin else {
      return "one of the two exports does not record its history"
    }
    let index = former.manifest.index
    let applied = EntryID(manifest.index, term: origin.term)
    switch origin.epochs.ancestry(of: index, in: earlier.epochs.epoch(at: index), applied: applied) {
    case .shared, .ahead: return nil
    case .unknown where origin.group == earlier.group: return nil
    case .unknown, .diverged:
      return "it is from another history: another group, or this one before a restore or a rollback"
    case .forgotten:
      return "it is more than \(EpochHistory.capacity) elections old, so its history cannot be checked"
    }
  }
}
