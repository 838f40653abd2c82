import StreamDiffCore

/// Finds what a push would change, and why it would be refused.
package struct PushPreview {
  package struct Findings {
    var result: PushResult
    /// Whether it has compared with a version.
    let hasVersion: Bool
    /// Empty unless `listsFiles` is set.
    package let files: Restoration.Difference
  }

  private struct Plan: Differences {
    let summary: PlanSummary
    var files: Restoration.Difference?

    mutating func add(_ operations: [PlannedOperation]) {
      summary.add(operations)
      files?.add(operations)
    }
  }

  let local: LocalSource
  /// Those of the push.
  var options: SenderOptions
  let observer: any TransferObserver
  /// Whether to count the bytes that differ in each file of a directory.
  var listsFiles: Bool = false
  /// See `Comparison.damageCheck`.
  var damageCheck: PublishRequest?

  func run(_ client: any PushClient) async throws -> Findings {
    let options = try options.sparing(for: local)
    var question = Comparison(previewing: options)
    question.rules.deletionGuard = DeletionGuard()
    question.damageCheck = damageCheck
    AdviceNotice.follow(question.meter, isSending: true, to: observer)
    let kind = local.kind
    let files = listsFiles && kind == .directory ? Restoration.Difference() : nil
    let phase = TransferPhase.sending(
      question.meter, of: UInt64(local.tree.bytes), isToServer: client.sendsPatches)
    let found = try await observer.show(phase) {
      try await local.compare(
        with: client, question, into: Plan(summary: PlanSummary(kind, listsChanges: true), files: files))
    }
    let hasVersion = found.receiver?.servedVersion != nil
    var result = PushResult(
      of: local, planned: found.differences.summary, ending: found.outcome, question.meter)
    result.comparedAt = [found.position.index]
    result.changes = found.differences.summary.changes
    let run = DryRun(content: found.position.content, hasVersion: hasVersion, sourceRoot: local.tree.root)
    result.refusal = try await refusal(of: run, options, by: client) ?? found.refusal.map(ClientFailure.init)

    var difference = found.differences.files
    let links = found.renames.links + found.renames.editedLinks
    difference?.oldNames = Dictionary(links.map { ($0.local, $0.remote) }) { first, _ in first }
    return Findings(result: result, hasVersion: hasVersion, files: difference ?? Restoration.Difference())
  }

  /// Why the push could not publish.
  private func refusal(of run: DryRun, _ options: SenderOptions, by client: any PushClient) async throws
    -> ClientFailure?
  {
    let refusal = try await client.refusal(ofDryRun: options, run)
    let isVersioned = run.hasVersion || options.publish?.needsVersions == true
    guard isVersioned, local.content.deadlines != nil, client.storesDeadlines else { return refusal }
    return ClientFailure(.refused, VersionRefusal.deadlines.description(for: options.keyspace))
  }
}
