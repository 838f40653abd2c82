// The calls that release 0.3.0 (374da6fe) adds to the supported API. This code is compiled and never run. It stands for
// users' programs, so a change that needs an edit here breaks compatibility.
//
// Each call appears with the fewest and with the most arguments. Its enclosing function pins the type that it throws.
import StreamDiffSync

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
@MainActor func scopes(_ client: StreamDiffClient, _ name: KeyspaceName, _ index: LogIndex) async throws {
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

func mirrors(_ client: StreamDiffClient, _ name: KeyspaceName) async throws(ClientFailure) {
  let warn: (String) -> Void = { _ in }
  try await client.detachMirror(onWarning: warn)
  let _: LogIndex? = try await client.detachMirror(name, onWarning: warn)
}
