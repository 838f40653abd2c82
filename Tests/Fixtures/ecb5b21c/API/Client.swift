// The supported calls of StreamDiffSync. This code is compiled and never run. It stands for users' programs, so a change
// that needs an edit here breaks compatibility.
//
// Each call appears with the fewest and with the most arguments. Its enclosing function pins the type that it throws.
import StreamDiffSync

func connect(_ servers: [ServerAddress], tls: TLSFiles?) async throws(ClientFailure) {
  let _: StreamDiffClient = try await .connect(servers)
  _ = try await StreamDiffClient.connect(servers, tls: tls, isInsecure: true, zone: .init("eu-1a"))
  _ = try await StreamDiffClient.connect(servers, isPatient: false, readsLocally: true) { notice in
    if case .retrying(let failure) = notice { let _: ClientFailure = failure }
    if case .cut(after: let bytes) = notice { let _: UInt64 = bytes }
  }
}

func close(_ client: StreamDiffClient) async { await client.close() }

/// The closures run on the caller's actor, so they may change its local variables.
@MainActor func scopes(_ servers: [ServerAddress], tls: TLSFiles?, index: LogIndex) async throws {
  var calls = 0
  let _: Int = try await StreamDiffClient.withClient(servers) { _ in 1 }
  try await StreamDiffClient.withClient(servers, tls: tls, isInsecure: true) { (client: StreamDiffClient) in
    calls += try await client.withSnapshot(at: index) { (reader: StreamDiffClient) in
      try await reader.get([]).value?.count ?? calls
    }
    try await client.watch { _ in calls += 1 }
  }
}

func keys(_ client: StreamDiffClient, _ bytes: [UInt8], _ name: KeyspaceName) async throws(ClientFailure) {
  let _: StreamDiffClient.Entry = try await client.get(bytes)
  _ = try await client.get(bytes, in: name)
  let _: LogIndex = try await client.put(bytes, bytes)
  try await client.put(bytes, bytes, in: name)
  let _: LogIndex = try await client.put(bytes, bytes, replacing: nil)
  try await client.put(bytes, bytes, replacing: bytes, in: name)
  let _: LogIndex = try await client.delete(bytes)
  try await client.delete(bytes, in: name)
  var pages = 0
  try await client.scan(prefix: bytes) { _ in pages += 1 }
  try await client.scan(prefix: bytes, keysOnly: true, in: name) { (_: StreamDiffClient.Page) throws in }
  try await client.watch(prefix: bytes, in: name, after: LogIndex?.none, keysOnly: true) {
    update async throws in
    let _: LogIndex = update.index
    let _: Bool = update.isCollapsed
    let _: Bool = update.hasMore
    if let value = update.kind { let _: KeyspaceKind = value }
    for event in update.events {
      let _: ([UInt8], LogIndex) = (event.key, event.index)
      if let value = event.value { let _: [UInt8] = value }
    }
  }
}

func transfers(_ client: StreamDiffClient, _ path: String, _ name: KeyspaceName) async throws(ClientFailure) {
  let warn: @Sendable (String) -> Void = { _ in }
  let _: PushResult = try await client.push(path)
  _ = try await client.push(path, to: name, options: PushOptions(), onWarning: warn)
  let _: PullResult = try await client.pull(to: path)
  _ = try await client.pull(name, to: path, options: PullOptions(), onWarning: warn)
  let _: VerifyResult = try await client.verify(path)
  _ = try await client.verify(path, against: name, format: SourceFormat.file, onWarning: warn)
  try await client.follow(to: path)
  try await client.follow(name, to: path, options: PullOptions(), onWarning: warn) { (_: PullResult) in }
  let _: Bool = try await client.isArchive(name)
  let _: String = PathText.string([0xff] as [UInt8])
  _ = PathText.string(path.utf8)
}

func diskSpace(_ client: StreamDiffClient, _ name: KeyspaceName) async throws(ClientFailure) {
  let plan: DropPlan = try await client.planDrop(of: name)
  let _: LogIndex = try await client.drop(plan)
  let _: LogIndex = try await client.drop(name)
  let _: CompactionReport = try await client.compact()
}

func snapshots(
  _ client: StreamDiffClient, _ path: String, _ name: KeyspaceName, _ index: LogIndex, root: Digest?
) async throws(ClientFailure) {
  let _: SnapshotManifest = try await client.createSnapshot()
  let _: [SnapshotInfo] = try await client.snapshots()
  try await client.deleteSnapshot(index)
  try await client.deleteSnapshot(index, locally: true)
  let _: PushResult = try await client.rollback(name, to: index)
  _ = try await client.rollback(name, to: index, options: PushOptions())
  if let value = try await client.prove([1]) { let _: ProvenEntry = value }
  _ = try await client.prove([1], in: name, root: root)
  let _: ExportSummary = try await client.export(to: path)
  _ = try await ExportSummary(verifying: path)
}

func mirror(_ source: StreamDiffClient, _ target: StreamDiffClient, _ name: KeyspaceName)
  async throws(ClientFailure)
{
  let _: MirrorResult = try await source.mirror(to: target)
  try await source.mirror(name, to: target, options: MirrorOptions(follows: true, deletesAnyway: true))
  if let value = try await target.detachMirror() { let _: LogIndex = value }
  try await target.detachMirror(name)
}

func zones(_ client: StreamDiffClient) async throws(ClientFailure) {
  try await client.drain(.init("eu-1a")!)
  try await client.undrain(.init("eu-1a")!)
}

func migration(_ client: StreamDiffClient, _ name: KeyspaceName, _ time: Duration) async throws(ClientFailure)
{
  let _: Migration = client.migration()
  let migration = client.migration(of: name)
  let _: KeyspaceName = migration.keyspace
  let _: MigrationStatus = try await migration.start(MigrationPlan(store: "", origin: .store))
  let plan = MigrationPlan(store: "", origin: MigrationSide.group, prefix: [1], skipped: [[1]])
  try await migration.start(plan, dryRun: true, acceptingLoss: true)
  let _: MigrationStatus = try await migration.status()
  let _: MigrationStatus = try await migration.cutover()
  try await migration.cutover(CutoverLimits(), wait: time, onWait: { (_: MigrationStatus) in })
  let _: MigrationStatus = try await migration.rollback()
  try await migration.rollback(
    CutoverLimits(), wait: time, acceptingLoss: true, onWait: { (_: MigrationStatus) in })
  let _: MigrationStatus = try await migration.finish()
  try await migration.finish(window: time, force: true)
}

@MainActor func tracing(parent: String?) async {
  var calls = 0
  Tracing.start(service: "app") { (_: String) in }
  Tracing.start(service: "app", version: "1.0", warn: { _ in })
  await Tracing.withSpan("name") { calls += 1 }
  let _: Int = await Tracing.withSpan("name", traceparent: parent) { calls }
  await Tracing.flush()
  await Tracing.flush(timeout: .seconds(1))
}

func deadlines(_ client: StreamDiffClient, _ bytes: [UInt8], _ name: KeyspaceName) async throws(ClientFailure)
{
  let ttl: Duration = .seconds(30)
  let _: StreamDiffClient.DeadlineChange = try await client.put(bytes, bytes, ttl: ttl)
  try await client.put(bytes, bytes, ttl: ttl, in: name)
  let _: StreamDiffClient.DeadlineChange = try await client.put(bytes, bytes, replacing: nil, ttl: ttl)
  try await client.put(bytes, bytes, replacing: bytes, ttl: ttl, in: name)
  let _: StreamDiffClient.DeadlineChange? = try await client.expire(bytes, after: nil)
  _ = try await client.expire(bytes, after: ttl, in: name)
}

func versions(_ client: StreamDiffClient, _ name: KeyspaceName, _ root: Digest) async throws(ClientFailure) {
  let _: KeyspaceVersions = client.versions()
  let versions: KeyspaceVersions = client.versions(of: name)
  let _: VersionLog = try await versions.log()
  try await versions.diff(from: "v1") { (_: VersionDiff) in }
  try await versions.diff(from: "v1", to: "stable") { _ in }
  try await versions.revert(to: "v1")
  let _: VersionLog.Version = try await versions.revert(to: "v1", ifRoot: root, message: "")
  let _: VersionLog.Version = try await versions.tag("v1", as: "stable")
  let _: VersionLog = try await versions.untag("stable")
  let _: Bool = try await versions.discard()
  let _: VersionLog = try await versions.keep(5)
}

/// The closures run on the caller's actor, so they may change its local variables.
@MainActor func versionScopes(_ client: StreamDiffClient, _ name: KeyspaceName, _ index: LogIndex)
  async throws
{
  var version: UInt64?
  try await client.withVersion("v1") { (reader: StreamDiffClient) in
    version = try await reader.get([]).version
  }
  let _: UInt64? = try await client.withVersion(nil, of: name) { _ in version }
  var history: HistoryID?
  try await client.watch(after: index, history: history) { update in history = update.history }
}

func watches(_ client: StreamDiffClient, _ name: KeyspaceName, _ history: HistoryID)
  async throws(ClientFailure)
{
  try await client.watch(after: LogIndex?.none, history: HistoryID?.none) { _ in }
  try await client.watch(prefix: [1], in: name, after: LogIndex.zero, history: history, keysOnly: true) {
    (_: WatchUpdate) async throws in
  }
}

func detachedMirrors(_ client: StreamDiffClient, _ name: KeyspaceName) async throws(ClientFailure) {
  let warn: (String) -> Void = { _ in }
  try await client.detachMirror(onWarning: warn)
  let _: LogIndex? = try await client.detachMirror(name, onWarning: warn)
}

func locks(_ client: StreamDiffClient, _ bytes: [UInt8], _ name: KeyspaceName) async throws(ClientFailure) {
  let _: StreamDiffClient.DeadlineChange = try await client.expire(bytes, after: nil, ifValue: bytes)
  _ = try await client.expire(bytes, after: Duration.seconds(30), ifValue: bytes, in: name)
  let _: LogIndex = try await client.delete(bytes, ifValue: bytes)
  _ = try await client.delete(bytes, ifValue: bytes, in: name)
}

func patchedPushes() {
  let _: WritableKeyPath<PushOptions, String?> = \.base
  let _: KeyPath<PushResult, Bool> = \.isPatched
  let _: KeyPath<PushResult, String?> = \.patchFallback
}

func deployments() {
  let _: WritableKeyPath<DeploymentOptions, [String]> = \.shared
  let _: WritableKeyPath<DeploymentOptions, [String]> = \.disposable
  let _: WritableKeyPath<DeploymentOptions, (@Sendable (DeployedTree) async throws -> Void)?> = \.check
}

func tags(_ versions: KeyspaceVersions) async throws(ClientFailure) {
  let _: UInt64 = try await versions.move("stable", to: "v2")
  _ = try await versions.move("stable", to: "v2", ifVersion: "v1", message: "reason")
  let _: UInt64 = try await versions.rollback("stable")
  _ = try await versions.rollback("stable", ifVersion: "v2", message: "reason")
}

func channels(_ client: StreamDiffClient, _ name: KeyspaceName, _ path: String) async throws(ClientFailure) {
  let tag: VersionTag? = VersionTag("stable")
  let warn: @Sendable (String) -> Void = { _ in }
  let _: PullResult = try await client.pull(at: tag, to: path)
  _ = try await client.pull(name, at: tag, to: path, options: PullOptions(), onWarning: warn)
  try await client.follow(at: tag, to: path)
  try await client.follow(name, at: tag, to: path, options: PullOptions(), onWarning: warn) {
    (_: PullResult) in
  }
}

func links(_ client: StreamDiffClient, _ name: KeyspaceName, _ path: String) async throws(ClientFailure) {
  let _: WritableKeyPath<PushOptions, Bool> = \.copiesLinks
  let _: VerifyResult = try await client.verify(path, copyingLinks: true)
  _ = try await client.verify(path, against: name, format: .automatic, copyingLinks: true) { (_: String) in }
}

func unattendedDeployments() {
  let _: WritableKeyPath<PullOptions, Duration> = \.lockWait
  let _: WritableKeyPath<DeploymentOptions, Bool> = \.rollsBackOnFailure
  let _: WritableKeyPath<DeploymentOptions, Bool> = \.isUnattended
  let _: WritableKeyPath<DeploymentOptions, Duration> = \.spread
  let _: WritableKeyPath<DeploymentOptions, String?> = \.name
  let _: KeyPath<DeployedTree, Bool> = \.isRolledBack
}
