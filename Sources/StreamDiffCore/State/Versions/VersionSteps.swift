/// The bounded steps of discard, revert and forget. After each step, every retained version still reads as published.
extension VersionedKeyspace {
  mutating func step<T: StateTransaction>(
    _ work: VersionCommand.Work, size: VersionCommand.StepSize, in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) {
    guard let (layers, cursor) = state.nextRecords(of: work) else { return }
    switch work {
    case .discard:
      let next = try discard(layer: layers[0], from: cursor, size: size, in: &transaction, &hasher)
      state.job?.cursor = next
      if next == nil { state.job = nil }
    case .revert:
      let next = try revert(layers: layers, from: cursor, size: size, in: &transaction, &hasher)
      state.job?.cursor = next
    case .forget: try forget(layer: layers[0], from: cursor, size: size, in: &transaction, &hasher)
    }
  }

  /// Writes records of the head's layer back, and removes them.
  /// - Returns: the key at which to continue; `nil` at the end.
  private mutating func discard<T: StateTransaction>(
    layer: VersionNumber, from cursor: [UInt8], size: VersionCommand.StepSize, in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) -> [UInt8]? {
    let page = try page(of: [layer], from: cursor, size: size, in: transaction)
    var copied = 0
    for (key, record) in page.records {
      guard copied < size.bytes else { return key }
      copied += try restore(record, of: key, in: &transaction, &hasher)
      try remove(record, of: key, from: layer, in: &transaction, &hasher)
      try removeValue(of: record, in: &transaction)
    }
    return page.next
  }

  /// Writes old values as a push would, so that the head stays readable.
  /// - Returns: the key at which to continue; `nil` at the end.
  private mutating func revert<T: StateTransaction>(
    layers: [VersionNumber], from cursor: [UInt8], size: VersionCommand.StepSize, in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) -> [UInt8]? {
    let page = try page(of: layers, from: cursor, size: size, in: transaction)
    var copied = 0
    for (key, record) in page.records {
      guard copied < size.bytes else { return key }
      let current = try transaction.digest(of: key.span, in: keyspace)
      guard current != record.digest(of: key, using: &hasher) else { continue }
      copied += try preserve(key, digest: current, in: &transaction, &hasher)
      copied += try restore(record, of: key, in: &transaction, &hasher)
    }
    return page.next
  }

  /// Empties the oldest forgotten layer. Only the retained version before it, if any, still needs some of its records. No
  /// long value is read or copied, so this works on a full disk.
  private mutating func forget<T: StateTransaction>(
    layer: VersionNumber, from cursor: [UInt8], size: VersionCommand.StepSize, in transaction: inout T,
    _ hasher: inout SHA256
  ) throws(T.StoreError) {
    let previous = state.retained.last { $0 < layer }
    let later = state.layers(from: layer.next)
    let page = try page(of: [layer], from: cursor, size: size, in: transaction)
    for (key, record) in page.records {
      try remove(record, of: key, from: layer, in: &transaction, &hasher)
      guard let previous else {
        try removeValue(of: record, in: &transaction)
        continue
      }
      let own = try transaction.undoRecord(of: key, layers: [previous], in: history)
      let needed = own ?? record
      if own != nil { try removeValue(of: record, in: &transaction) }
      if try needed.digest(of: key, using: &hasher) == digest(of: key, layers: later, &transaction, &hasher) {
        if let own { try remove(own, of: key, from: previous, in: &transaction, &hasher) }
        try removeValue(of: needed, in: &transaction)
      } else if own == nil {
        try add(record, of: key, to: previous, in: &transaction, &hasher)
      }
    }
    state.sweep = page.next.map { VersionState.Sweep(layer: layer, cursor: $0) }
    if page.next == nil { state.forgotten.removeFirst() }
  }

  /// The digest of a key in the version that reads these layers.
  private func digest<T: StateTransaction>(
    of key: [UInt8], layers: [VersionNumber], _ transaction: inout T, _ hasher: inout SHA256
  ) throws(T.StoreError) -> Digest? {
    guard let record = try transaction.undoRecord(of: key, layers: layers, in: history) else {
      return try transaction.digest(of: key.span, in: keyspace)
    }
    return record.digest(of: key, using: &hasher)
  }

  private func page<T: StateTransaction>(
    of layers: [VersionNumber], from cursor: [UInt8], size: VersionCommand.StepSize, in transaction: T
  )
    throws(T.StoreError) -> UndoPage
  {
    try transaction.undoRecords(layers: layers, from: cursor, limit: Int(size.records), in: history)
  }
}
