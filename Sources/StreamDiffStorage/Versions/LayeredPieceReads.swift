import StreamDiffCore

/// Reads many entries of one version in a state with packs. Its saved pieces come from the packs as its current ones do: adjacent
/// ones in one read, and without a copy.
struct LayeredPieceReads: PieceReads {
  private enum Origin { case current, savedInPack, savedInDatabase }

  let layered: LayeredReads
  let packed: PackedReads

  func read(
    tellingPacked keys: [[UInt8]], under prefix: [UInt8], using places: FilePlaces?,
    _ body: ([UnsafeRawBufferPointer?], [Bool]) throws -> Void
  ) throws {
    var hash = SHA256()
    var origins: [Origin] = []
    var current: [[UInt8]] = []
    var placed: [StoredDigest] = []
    var copies = CopiedValues()
    for key in keys {
      guard let record = try layered.layers.record(of: key) else {
        origins.append(.current)
        current.append(key)
        continue
      }
      if let piece = try placedPiece(of: record) {
        origins.append(.savedInPack)
        placed.append(piece)
      } else {
        origins.append(.savedInDatabase)
        let entry = try layered.storedForm(of: record, key: key, in: .entries, using: &hash)
        if let entry { entry.withBytes { copies.append($0) } } else { copies.append(nil) }
      }
    }
    let pieces = try packed.load(placed.compactMap(\.place))
    defer { withExtendedLifetime(pieces) {} }
    let loaded = try placed.indices.map { try pieces.entry($0, of: placed[$0]) }
    try packed.read(tellingPacked: current, under: prefix, using: places) { entries, isPacked in
      try copies.take { copied in
        var (entries, isPacked, loaded, copied) = (entries[...], isPacked[...], loaded[...], copied[...])
        let merged = origins.map { origin -> (entry: UnsafeRawBufferPointer?, isPacked: Bool) in
          switch origin {
          case .current: (entries.removeFirst(), isPacked.removeFirst())
          case .savedInPack: (loaded.removeFirst(), true)
          case .savedInDatabase: (copied.removeFirst(), false)
          }
        }
        try body(merged.map(\.entry), merged.map(\.isPacked))
      }
    }
  }

  /// The digest record that the piece had in its version, with its present place; `nil` unless a pack holds it.
  private func placedPiece(of record: UndoRecord) throws(StorageError) -> StoredDigest? {
    guard case .separate(let digest, let valueBytes, let layer) = record else { return nil }
    let key = StoreKey.prefix(.digests, layered.layers.history.id) + HistoryKey.value(digest, savedIn: layer)
    guard let saved = try packed.records.digestRecord(at: key), saved.valueBytes == valueBytes else {
      return nil
    }
    return saved.place.map(StoredDigest(digest: digest, valueBytes: valueBytes).with)
  }
}
