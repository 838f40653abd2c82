package import StreamDiffCore

extension StateView {
  /// The size of the keys and old values in the layer of each retained version. The head's layer belongs to the draft.
  package func layerBytes(of name: KeyspaceName) throws(StorageError) -> [VersionNumber: Int] {
    guard let versioned = try versioned(name) else { return [:] }
    var sizes: [VersionNumber: Int] = [:]
    for layer in versioned.state.retained {
      sizes[layer] = Int(clamping: try stored.source.replacedBytes(of: layer, in: versioned.history))
    }
    return sizes
  }

  /// The latest moves of a tag, oldest first.
  package func moves(of tag: VersionTag, in name: KeyspaceName) throws(StorageError) -> [TagMove] {
    guard let versioned = try versioned(name) else { return [] }
    return try stored.source.moves(of: tag, in: versioned.history)
  }

  /// The rollouts in batches, by channel.
  package func rollouts(of name: KeyspaceName) throws(StorageError) -> [BatchRollout] {
    guard let versioned = try versioned(name) else { return [] }
    return try stored.source.rollouts(in: versioned.history, at: index)
  }
}
