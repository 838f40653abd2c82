package import StreamDiffCore

/// The source's side of a mirror's round that travels as patches. `MirrorPatchReceiver` is the other side.
package enum MirrorPatchOffer {
  /// Whether a round may use patches at all.
  package static func isAllowed(by options: SenderOptions) -> Bool {
    options.controller.shared?.deltaEffort != .off
  }

  /// Sends patches from the target's root to `source`, and waits until the target has ended the round.
  /// - Returns: `false` if the target cannot use them. It has then changed nothing, and awaits an ordinary session.
  package static func send(
    _ patches: [RootPatch], leadingTo source: some SyncContent, over transport: some SyncTransport,
    options: SenderOptions
  ) async throws -> Bool {
    let adaptation = options.controller.shared ?? SenderAdaptation(options)
    var configuration = options.configuration(sending: source)
    configuration.topMode = options.topMode
    for case .send(.hello(var hello)) in SyncSender(configuration).start() {
      hello.pullResponse = PullResponse(isArchive: false, patchSizes: patches.map { UInt64($0.byteCount) })
      try await transport.send(.hello(hello))
    }
    return try await withThrowingTaskGroup(of: Bool?.self) { group in
      defer { group.cancelAll() }
      group.addTask {
        adaptation.beginPatch()
        try await PatchStream.sendParts(of: patches, over: transport, adaptation, options.meter)
        return nil
      }
      group.addTask {
        while let message = try await transport.receive() {
          if case .hint(let hint) = message { adaptation.receive(hint) }
          if case .rootPatch = message { return false }
        }
        return true
      }
      var isApplied = false
      for try await result in group { isApplied = result ?? isApplied }
      return isApplied
    }
  }
}
