package import StreamDiffCore

extension StateView {
  /// The epoch of an entry up to this view's index; `nil` if none is recorded.
  package func epoch(at index: LogIndex) -> EpochID? { epochs.epoch(at: index) }
}

extension StateStore {
  /// The epoch of an applied entry; `nil` if none is recorded.
  package func epoch(at index: LogIndex) -> EpochID? { history.epochs.epoch(at: index) }

  /// Whether an index that some replica reported with `epoch` is in the past of the latest state.
  package func ancestry(of index: LogIndex, in epoch: EpochID?) -> Ancestry {
    let (epochs, applied) = history
    return epochs.ancestry(of: index, in: epoch, applied: applied)
  }
}
