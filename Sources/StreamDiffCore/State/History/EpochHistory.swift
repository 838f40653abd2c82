/// How an index that a client has seen relates to the past of a state.
package enum Ancestry: Hashable, Sendable {
  /// The log up to that index is part of the state's past.
  case shared
  /// The index belongs to another history: one side was rolled back, restored or cloned, or is another group.
  case diverged
  /// The state has not reached the index. If the state is current, it was rolled back.
  case ahead
  /// The index is older than all epochs that the state still records.
  case forgotten
  /// Nothing shows a rollback, but a leader that records no epochs could have hidden one, or the client has no epoch.
  case unknown
}

/// The latest epochs of a state. They answer whether an index that was seen earlier is in the state's past.
package struct EpochHistory: Hashable, Sendable {
  /// The epochs that a new leader keeps before it adds its own. Each takes about 100 bytes.
  package static let capacity = 128
  /// The most epochs that one leader removes.
  private static let removalsPerTerm = 16

  /// The oldest first.
  package let epochs: [Epoch]

  package init(_ writers: [KeyspaceName: KeyspaceWriter]) {
    epochs = writers.compactMap { Epoch($0.value, of: $0.key) }.sorted { $0.start < $1.start }
  }

  /// `number of epochs u32 LE | Epoch.encode, each`
  package func encode() -> [UInt8] {
    [UInt8](littleEndian: UInt32(epochs.count)) + epochs.flatMap { $0.encode() }
  }

  package init?(reading reader: inout LittleEndianReader) {
    guard let epochs = reader.list(.u32, { Epoch(reading: &$0) }),
      zip(epochs, epochs.dropFirst()).allSatisfy({ $0.start < $1.start })
    else { return nil }
    self.epochs = epochs
  }

  /// The epoch of an applied entry; `nil` if none is recorded.
  package func epoch(at index: LogIndex) -> EpochID? {
    let next = epochs.partitioningIndex { $0.start > index }
    return next > 0 ? epochs[next - 1].id : nil
  }

  /// - Parameters:
  ///   - epoch: what some replica reported for `index`, or for a later index.
  ///   - applied: the last entry in this state.
  package func ancestry(of index: LogIndex, in epoch: EpochID?, applied: EntryID) -> Ancestry {
    guard let epoch else { return index > applied.index ? .ahead : .unknown }
    guard let position = epochs.lastIndex(where: { $0.id == epoch }) else {
      if index > applied.index { return .ahead }
      return epochs.count >= Self.capacity && index < epochs[0].start ? .forgotten : .diverged
    }
    let next = epochs.indices.contains(position + 1) ? epochs[position + 1] : nil
    if let next, index >= next.start { return .diverged }
    if index > applied.index { return .ahead }
    // If another term followed without an epoch, it is unknown where this epoch's own entries end.
    return (next?.previousTerm ?? applied.term) == epochs[position].term ? .shared : .unknown
  }

  /// The index after which the log continues a `shared` one. It is later only for the last entry that a forced survivor had,
  /// because no key changes between that entry and the end of the survivor's gap.
  package func continuation(of index: LogIndex) -> LogIndex {
    let next = epochs.partitioningIndex { $0.start > index }
    guard next + 1 < epochs.count else { return index }
    let (forced, first) = (epochs[next], epochs[next + 1])
    let hasGap = LogIndex(first.start - forced.start).followsRestore && first.previousTerm == forced.term
    return hasGap && forced.start == index + 1 ? LogIndex(first.start.rawValue - 1) : index
  }

  /// A new leader's first commands: they begin its epoch, and remove the epochs beyond the capacity.
  package func commands(beginning id: EpochID, term: Term, after previous: Term) -> [Command] {
    [Epoch.opening(id, term: term, after: previous)]
      + epochs.dropLast(Self.capacity).prefix(Self.removalsPerTerm).map(\.removal)
  }
}
