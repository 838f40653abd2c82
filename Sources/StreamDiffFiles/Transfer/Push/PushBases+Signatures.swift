import StreamDiffCore

/// Gets a `SignatureBase` for a release that has no copy of its channel's version, as in a fresh checkout.
extension PushBases {
  /// Runs beside the scan.
  /// - Returns: `nil` if the release does not ask. It is empty if the server prefers a comparison.
  func listing(for release: PendingRelease?) async -> [UInt8]? {
    guard let server = client as? StreamDiffClient, options.base == nil, !options.isDryRun,
      options.settings.delta == .auto, !options.settings.wantsFewestBytes,
      let baseline = try? await release?.baseline(), baseline.isNewest, let version = baseline.version,
      BaseSigner.lists(entries: version.entries, bytes: version.bytes), await FileThreads.run({ !hasCopy })
    else { return nil }
    return try? await server.ask(PackedWriter(bytes: version.root.bytes).compressed, about: keyspace)
  }

  private var hasCopy: Bool {
    guard let cache = options.cache.directory.flatMap(ScanCacheFile.resolve) else { return false }
    let store = BaseStore(in: cache, for: keyspace, at: client.destination)
    return [BaseStore.Policy.automatic, .asked].contains {
      PathText.exists(store.copy($0, for: channel).path)
    }
  }

  /// Asks for the signatures, which arrive while the session opens its draft.
  /// - Returns: `nil` unless the release is going to be sent on top of the listed version.
  func signatureBase(in listing: [UInt8]?, for local: LocalSource) async -> PushBase? {
    guard let listing, let server = client as? StreamDiffClient, case .directory = local,
      case .onTop(let version) = PushPlan(source: local.tree.root, baseline: baseline, if: options.ifRoot)
        .delivery,
      version.root != local.tree.root,
      let question = await FileThreads.run({
        try? SignatureBase.Question(
          about: version.root, listing: listing, for: local.content,
          excluding: options.deletesExcluded ? .none : exclusions)
      })
    else { return nil }
    let position = KeyspacePosition(root: version.root, entries: version.entries, bytes: version.bytes)
    return PushBase(at: position, of: client) { [keyspace] in
      let answer = try await server.ask(question.encoded, about: keyspace)
      return try await FileThreads.run { () throws in try SignatureBase(question, answer: answer) }
    }
  }
}
