// The supported API for versions, which the first release after c67f3fa adds.
import StreamDiffSync

func versions(_ client: StreamDiffClient, _ name: KeyspaceName, _ root: Digest) async throws(ClientFailure) {
  let _: KeyspaceVersions = client.versions()
  let versions = client.versions(of: name)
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

@MainActor func reads(atVersionOf name: KeyspaceName, _ client: StreamDiffClient) async throws {
  var version: UInt64?
  try await client.withVersion("v1") { (reader: StreamDiffClient) in
    version = try await reader.get([]).version
  }
  let _: UInt64? = try await client.withVersion(nil, of: name) { _ in version }
  let _: KeyPath<StreamDiffClient.Page, UInt64?> = \.version
  let _: KeyPath<PullResult, UInt64?> = \.version
}

func members(of value: VersionLog) -> some Hashable & Sendable {
  let _: (versions: [VersionLog.Version], head: VersionLog.Version?) = (value.versions, value.head)
  let _: (KeyspaceKind, Int, Int, LogIndex) = (value.kind, value.keep, value.retainedBytes, value.index)
  let _: (String?, String?, Int?) = (value.job, value.draft?.writer, value.draft?.retainedBytes)
  return value
}

func members(of value: VersionLog.Version) -> some Hashable & Sendable {
  let _: (UInt64, String, Digest, UInt64) = (value.number, value.name, value.root, value.created)
  let _: (Int, Int, Int) = (value.entries, value.bytes, value.retainedBytes)
  let _: (String, String, [String]) = (value.writer, value.message, value.tags)
  return value
}

func members(of value: VersionDiff) -> some Hashable & Sendable {
  let _: (VersionLog.Version, VersionLog.Version, KeyspaceKind) = (value.from, value.to, value.kind)
  let _: [([UInt8], VersionDiff.Change.Kind)] = value.changes.map { ($0.key, $0.kind) }
  cases(of: VersionDiff.Change.Kind.self, .added, .changed, .deleted)
  return value
}
