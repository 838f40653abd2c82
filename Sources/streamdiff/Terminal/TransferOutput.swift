import StreamDiffCore
import StreamDiffService

extension TransferSummary {
  var members: [(String, JSON)] {
    [
      ("mode", .string(mode.rawValue)), ("entries_total", .number(entriesTotal)),
      ("entries_changed", .number(entriesChanged)), ("conflicts", .number(conflicts)),
      ("bytes_logical", .number(bytesLogical)), ("bytes_sent", .number(bytesSent)),
      ("bytes_received", .number(bytesReceived)), ("bytes_reused", .number(bytesReused)),
      ("seconds", .decimal(seconds)),
      ("root", .string(root.description)), ("deadlines_not_carried", .number(deadlinesNotCarried)),
    ]
  }

  /// - Parameter what: "pushed" or the like.
  /// - Parameter isPresentRoot: whether the root is the one from before the changes, as in the dry run of a push.
  /// - Parameter controllerLines: the controller's summary, if the user has asked for it.
  func text(_ what: String, isPresentRoot: Bool = false, controllerLines: [String] = []) -> String {
    let rate = readable(bytes: UInt64(seconds > 0 ? Double(bytesLogical) / seconds : 0))
    let (sent, received) = (readable(bytes: bytesSent), readable(bytes: bytesReceived))
    let lines =
      controllerLines.isEmpty && seconds > 1 ? [controller.text].compactMap(\.self) : controllerLines
    return """
      \(what): \(entriesChanged) changed, \(EntryCount(entriesTotal, areFiles: countsFiles)) of \(readable(bytes: bytesLogical)) in all
      sent \(sent), received \(received) in \(fixed(seconds, digits: 2)) s (\(rate)/s)\
      \(bytesReused > 0 ? ", reused \(readable(bytes: bytesReused))" : "")\
      \(conflicts > 0 ? ", \(conflicts) conflicts" : "")\(lines.map { "\n\($0)" }.joined())
      \(isPresentRoot ? "present root" : "root") \(root)
      """
  }
}

extension PublishedVersion {
  var text: String { isNew ? "published v\(number)" : "unchanged since v\(number)" }
}

extension KeptBase.Report {
  /// Automatic copies are mentioned only once.
  fileprivate var line: String? {
    guard isAutomatic else {
      return
        "kept a base of \(readable(bytes: bytes)) in \(PathText.display(path)); you may delete it at any time"
    }
    guard isFirst else { return nil }
    let folder = PathText.display(String(path[..<(path.lastIndex(of: "/") ?? path.endIndex)]))
    return
      "keeping private copies of published files in \(folder), for smaller updates; --no-keep-base turns this off"
  }
}

extension PushResult {
  private var patchHint: String? {
    resentFile.map {
      "most of \(printable($0)) was sent again; for a patch, name a copy of the previous version with --base, "
        + "or push with --keep-base each time"
    }
  }

  /// The summary's lines about a missing patch and the kept copy.
  func baseLines(isToRepository: Bool) -> [String] {
    let cost = isToRepository ? "downloaded old content" : isPatched ? "no patch for some files" : "no patch"
    let fallback = isFallbackLarge ? patchFallback.map { "\(cost): \($0)" } : nil
    return [fallback, patchHint, keptBase?.line].compactMap(\.self)
  }

  func json(isDryRun: Bool) -> JSON { .object(members(isDryRun: isDryRun)) }

  func members(isDryRun: Bool) -> [(String, JSON)] {
    var members = summary.members
    members += [
      ("entries_deleted", .number(deleted)), ("index", .number(index.rawValue)),
      ("compared_at", .array(comparedAt.map { .number($0.rawValue) })),
      ("entries_skipped", .number(unread.count + held.count + unsupported.count)),
      (
        "skipped",
        .array(
          unread.prefix(SkippedEntry.maximumListed).map { JSON.skipped($0.path, $0.error.detail) }
            + held.prefix(SkippedEntry.maximumListed).map { JSON.skipped($0.path, $0.reason) }
            + unsupported.json)
      ),
    ]
    if !kept.isEmpty {
      let listed = kept.prefix(SkippedEntry.maximumListed).map { JSON.object(JSON.key($0)) }
      members += [("entries_kept", .number(kept.count)), ("kept", .array(listed))]
    }
    if isDryRun { members.append(("keys", .array(changes.map(\.json)))) }
    members.append(("patched", .bool(isPatched)))
    if let patchFallback { members.append(("patch_fallback", .string(patchFallback))) }
    if let patchHint { members.append(("patch_hint", .string(patchHint))) }
    if let keptBase {
      let path = PathText.display(keptBase.path)
      members.append(("kept_base", .object([("path", .string(path)), ("bytes", .number(keptBase.bytes))])))
    }
    if let version {
      members += [("version", .number(version.number)), ("new_version", .bool(version.isNew))]
    }
    if stillDiffers {
      members.append(("differing", .array(differing.map { .object(JSON.key($0)) })))
    }
    if let refusal { members.append(("refused", .string(refusal.detail))) }
    return members
  }
}

extension PullResult {
  func json(adding others: [(String, JSON)]) -> JSON {
    var members = summary.members
    members.append(("entries_deleted", .number(deleted)))
    members.append(("entries_kept", .number(kept)))
    if !unknownFiles.isEmpty {
      let listed = unknownFiles.prefix(SkippedEntry.maximumListed).map { JSON.object(JSON.key($0)) }
      members.append(("kept", .array(listed)))
    }
    let entries = skipped.map { JSON.skipped($0.path, $0.reason) }
    members += [("entries_skipped", .number(skippedCount)), ("skipped", .array(entries))]
    members.append(("unfinished_push", .bool(hasUnfinishedPush)))
    members.append(("version", .optional(version)))
    if isDryRun {
      members.append(("keys", .array(changes.map(\.json))))
      if let refusal { members.append(("refused", .string(refusal.detail))) }
    } else {
      members.append(("patches", .number(patches)))
      if let patchFailure { members.append(("patch_failure", .string(patchFailure))) }
      if let patchFallback { members.append(("patch_fallback", .string(patchFallback))) }
    }
    return .object(members + others)
  }
}
