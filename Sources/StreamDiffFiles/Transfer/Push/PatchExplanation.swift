import StreamDiffCore

/// Says how the changes of a finished push have travelled, and why a large part of them had no patch.
struct PatchExplanation {
  let choice: PushBases.Choice
  let attempt: PushAttempt
  let options: PushOptions
  /// `false` for a repository, where a missing base costs downloads instead.
  let sendsPatches: Bool
  /// The version of a release's channel and how the source differs from it; `nil` if the push needed no such comparison.
  let channel: (root: Digest, difference: Restoration.Difference)?

  private var plan: PlanSummary { attempt.log }

  private var source: DirectoryContent? {
    if case .directory(let source) = attempt.local { source.content } else { nil }
  }

  /// - Parameter result: has its byte counts.
  func add(to result: inout PushResult) {
    let moved = sendsPatches ? result.summary.bytesSent : result.summary.bytesReceived
    let isLarge = moved >= Fallback.notableBytes && result.summary.mode != .full
    let renewed = isLarge ? renewedFiles() : []
    switch choice.base {
    case .success(let base):
      result.isPatched = base.isUsed
      result.patchFallback = reason(with: base, renewed, isLarge: isLarge)
    case .failure where attempt.options.base?.isRough == true && attempt.options.base?.isUsed == true:
      result.isPatched = true
    case .failure(let reason):
      let changedBytes = renewed.map { plan.bytes(of: $0.path) }.reduce(0, +)
      guard isLarge, max(plan.replacedBytes, changedBytes) >= Fallback.notableBytes else { return }
      result.patchFallback = reason.description
    }
    result.isFallbackLarge = isLarge && result.patchFallback != nil
    guard isLarge, !result.isPatched, sendsPatches, options.base == nil, !options.keepsBase,
      options.settings.delta != .never
    else { return }
    let reused = result.summary.bytesReused
    result.resentFile =
      renewed.first {
        BasePolicy.hasResent(fileOf: $0.size, changed: plan.bytes(of: $0.path), reused: reused)
      }?.path
  }

  private func reason(with base: PushBase, _ renewed: [SourceRecord.File], isLarge: Bool) -> String? {
    guard let fallback = base.fallback(payloadBytes: attempt.payloadBytes) else {
      return wholeFile(among: renewed, in: base)?.description
    }
    if options.base != nil { return fallback.description }
    guard isLarge else { return nil }
    if fallback == .littleResemblance { return fallback.description }
    return "with the last push's content as the base, \(fallback)"
  }

  private func wholeFile(among renewed: [SourceRecord.File], in base: PushBase) -> Fallback? {
    let (wholeBytes, plannedBytes) = (base.wholeBytes, plan.fileBytes)
    let file = renewed.first { file in
      // A comparison may have sent it after the patch. The other files cannot have cost more than their size.
      let otherBytes = plannedBytes - plan.bytes(of: file.path)
      return wholeBytes[file.path, default: 0] > file.size / 2
        || attempt.payloadBytes > otherBytes + file.size / 4 * 3
    }
    guard let file else { return nil }
    if let channel, base.content?.tree.root != channel.root {
      return .fileOfOtherVersion(printable(file.path))
    }
    return .unlikeFile(printable(file.path))
  }

  /// The large files that the push has changed, and that have an older version in the keyspace or on the channel. That
  /// includes those that have taken the place of deleted ones, as the next checkpoint does.
  private func renewedFiles() -> [SourceRecord.File] {
    guard let source else { return [] }
    let large = source.entries.compactMap { entry -> SourceRecord.File? in
      guard let size = entry.file?.size, size >= Fallback.notableBytes else { return nil }
      return SourceRecord.File(path: entry.path, size: size)
    }
    let known = Set(choice.former)
    let added = large.map(\.path).filter { !known.contains($0) }
    let deleted = plan.deleted > 0 ? choice.former.filter { source.entry($0) == nil } : []
    let successors = Set(FileSuccession.namesakes(of: deleted, among: added).map { added[$0.new] })
    return large.filter { file in
      if successors.contains(file.path) { return true }
      return plan.replaces(file.path) || channel?.difference.replaces(file.path) == true
    }
  }
}
