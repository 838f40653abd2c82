import Glibc
import StreamDiffCore

/// Makes room for a version that does not fit beside the application's files.
extension TreeBuilder {
  enum Room: Sendable {
    case freed
    /// The version would not fit even without those files.
    case nothingFreed
    /// The message names the files that are in the way, and the remedy.
    case held(String)
  }

  /// - Parameter bytes: the size of the whole version, which stands in for a failed estimate.
  func makeRoom(forBytes bytes: UInt64, in deployment: Deployment) async throws -> Room {
    let (stored, budget) = await FileThreads.run { [local] in
      (SetAsideFiles(allIn: deployment, local), SetAsideBudget(of: deployment.root))
    }
    guard !stored.files.isEmpty, let budget else { return .nothingFreed }
    var needed: DiskAmount? = DiskAmount(bytes: Int(min(bytes, 1 << 60)), inodes: 0)
    do { needed = try await neededSpace(in: deployment) } catch { try Task.checkCancellation() }
    guard let missing = needed.map(budget.missing) else { return .nothingFreed }
    let expendable = budget.deletions(among: stored.files, missing: missing)
    if await trees.delete(expendable, of: stored, in: deployment, because: "the disk is full") {
      return .freed
    }
    guard FileHold(lacking: missing, beside: stored.files, HoldLifts()) != nil else { return .nothingFreed }
    let lifts: HoldLifts
    do { lifts = try await IncomingVersion(of: keyspace, from: client).lifts() } catch {
      try Task.checkCancellation()
      return .held("\(PathText.display(path)) is full, and \(ClientFailure(error).detail)")
    }
    let allowed = budget.deletions(among: stored.files, missing: missing, lifts)
    let reason = "the disk is full, and \(ExcludeFile.holdsFile) allows it"
    if await trees.delete(allowed, of: stored, in: deployment, because: reason) { return .freed }
    guard let hold = FileHold(lacking: missing, beside: stored.files, lifts) else { return .nothingFreed }
    return .held(trees.held(by: hold).detail)
  }

  /// Estimates from a comparison how much disk space the next tree takes, and errs on the high side.
  /// - Returns: `nil` if the pull would be refused even with that space.
  private func neededSpace(in deployment: Deployment) async throws -> DiskAmount? {
    guard let base = await FileThreads.run({ deployment.base }) else { return nil }
    let plan = try await compare(with: base)
    guard plan.refusal == nil else { return nil }
    return try await FileThreads.run { [local, path] in
      var estimate = TreeSpaceEstimate(
        contentBytes: plan.summary.bytesLogical, changes: plan.changes.count { !$0.isDeletion })
      let changed = Set(plan.changes.map(\.path))
      let shipped = ShippedFiles(of: base, at: path, local)
      let tree = try RootedDirectory(opening: TreeLocation(directory: deployment.path(of: base)))
      tree.forEachFile(skipping: { shipped.staysBehind($0, in: tree) }) { file, status in
        let isReused = !changed.contains(file) && !local.contains(file)
        estimate.addLink(in: BytePath(file).parents, reusing: isReused ? Int(status.st_size) : 0)
      }
      return estimate.space
    }
  }
}
