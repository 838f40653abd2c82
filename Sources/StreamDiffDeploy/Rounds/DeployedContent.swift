import Glibc
import StreamDiffCore

/// The current tree of a deployment, as the deletion guard of the pull that replaces it sees it.
struct DeployedContent: ReplacedTree {
  /// The deployment's directory.
  let path: String
  let tree: TreeName
  let local: LocalPaths
  let keyspace: KeyspaceName
  let client: any PullClient
  /// Leaves out the application's files, which a switch carries.
  let screen: ScanCache.Screen
  /// Whether a version from the tree's own publisher passes the guard.
  var trustsPublisher: Bool = true
  var currentTree: String?

  /// Blocks.
  var seal: TreeSeal? { TreeSeal(of: tree, at: path) }
  var isArchive: Bool? { seal?.isArchive }

  func readCurrentTree(like rules: PullRules) async throws -> ComparedContent? {
    guard let currentTree else { return nil }
    var rules = rules
    rules.isDryRun = true
    rules.cache.next = nil
    rules.cache.screen = screen
    let sink = try await DirectorySink.open(currentTree, rules: rules)
    await sink.close(keepingPartialFiles: true)
    return sink.before
  }

  func trust(_ plan: ChangePlan) async throws -> Clearance? {
    guard trustsPublisher, try await hasSamePublisher() else { return nil }
    return Clearance(trusting: plan)
  }

  /// Plans the removal of shipped files from the current tree, without reading them. It takes none of them for renamed.
  func plan(deleting deleted: Set<[UInt8]>) async throws -> ChangePlan {
    try await FileThreads.run {
      var plan = ChangePlan(isDirectory: true)
      let location = TreeLocation(directory: Deployment.path(of: tree.description, in: path))
      let directory = try RootedDirectory(opening: location)
      let logs = WriteAheadFiles(in: directory, local)
      let shipped = ShippedFiles(of: tree, at: path, local)
      directory.forEachFile(skipping: { local.contains($0) || shipped.lacks($0) }) { file, status in
        // Python adds bytecode by itself, and can do so again.
        guard !logs.holdsNoData(file), !PythonCache.contains(file) else { return }
        // About one piece for each 8 KiB.
        let pieces: Int = 1 + Int(status.st_size) >> 13
        plan.heldFiles = (plan.heldFiles ?? 0) + 1
        plan.heldRecords += 1 + pieces
        guard deleted.contains(file) else { return }
        plan.remove(file[...])
        plan.remove(parts: pieces, of: file[...])
      }
      return plan
    }
  }

  private func hasSamePublisher() async throws -> Bool {
    if let publisher = await FileThreads.run({ TreeOrigin.publisher(of: tree, at: path) }) {
      return try await client.isPublished(keyspace, by: publisher)
    }
    // A tree from before the keyspace's first atomic push has no publisher, but its content has become v1.
    guard let seal = await FileThreads.run({ seal }), seal.version == nil, let root = seal.offer.content.root
    else { return false }
    return try await client.hasAdopted(root, in: keyspace)
  }
}
