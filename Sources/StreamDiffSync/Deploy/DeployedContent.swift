import StreamDiffCore

/// The current tree of a deployment, as the deletion guard of the pull that replaces it sees it.
struct DeployedContent: ReplacedTree {
  /// The deployment's directory.
  let path: String
  let tree: TreeName
  let local: LocalPaths
  let keyspace: KeyspaceName
  let client: any PullClient
  /// Whether a version from the tree's own publisher passes the guard.
  var trustsPublisher: Bool = true
  /// Whether the files that no pull wrote can hold such a version back.
  var guardsForeignFiles: Bool = true
  var currentTree: String?

  /// Blocks.
  var seal: TreeSeal? { TreeSeal(of: tree, at: path) }
  var isArchive: Bool? { seal?.isArchive }

  func readCurrentTree(like rules: PullRules) async throws -> ComparedContent? {
    guard let currentTree else { return nil }
    var rules = rules
    rules.isDryRun = true
    rules.cache.next = nil
    let sink = try await DirectorySink.open(currentTree, rules: rules)
    await sink.close(keepingPartialFiles: true)
    return sink.before
  }

  func trust(_ plan: ChangePlan, deleting deleted: Set<[UInt8]>) async throws -> Clearance? {
    guard trustsPublisher, let pulled = try await filesFromPublisher() else { return nil }
    let foreign = try await self.plan(deleting: guardsForeignFiles ? deleted : [], except: pulled)
    do { return try Clearance(trusting: plan, except: foreign) } catch {
      let added = TreeOrigin.paths(deleted, except: pulled).filter { !DirectoryKey.isDirectory($0) }
      // SQLite keeps the journal of a shared database beside it. Sharing only the journal would corrupt the database.
      let shareable = added.map { FileNaming.database(ofJournal: $0) ?? $0 }
      let example = shareable.min { KeyOrder.precedes($0, $1) }.map { ", such as \(printable($0))" } ?? ""
      throw SyncLocalError(
        error,
        state:
          "no pull wrote them, and nothing has been changed. Give --shared for an application's files\(example)"
      )
    }
  }

  /// Plans the removal of files from the current tree, without a comparison.
  func plan(deleting deleted: Set<[UInt8]>, except pulled: [UInt8] = []) async throws -> ChangePlan {
    try await FileThreads.run {
      try TreeOrigin(at: path).plan(deleting: deleted, of: tree, local, except: pulled)
    }
  }

  /// - Returns: the `TreeSeal.pathList` of the files that a pull has written; `nil` if the keyspace has another publisher.
  private func filesFromPublisher() async throws -> [UInt8]? {
    let origin = TreeOrigin(at: path)
    if let publisher = await FileThreads.run({ origin.publisher(of: tree) }) {
      guard try await client.isPublished(keyspace, by: publisher) else { return nil }
      return await FileThreads.run { origin.pulledFiles(of: tree) }
    }
    // A tree from before the keyspace's first atomic push has no publisher, but its content has become v1.
    guard let seal = await FileThreads.run({ seal }), seal.version == nil,
      let root = seal.offer.content.root, try await client.hasAdopted(root, in: keyspace)
    else { return nil }
    return seal.pathList
  }
}
