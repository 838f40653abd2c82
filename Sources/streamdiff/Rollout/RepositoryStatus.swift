import StreamDiffCore
import StreamDiffRepository
import StreamDiffService

/// Reads and words `status NAME` for a repository, which knows its channels but no machines.
struct RepositoryStatus {
  private typealias Channel = (tag: RepositoryHead.Tag, version: VersionLog.Version)

  private let selection: ChannelSelection
  private let repository: Repository
  private let connection: Connection
  /// `--watch` reads the manifests again only after the head has changed.
  private var known: (head: RepositoryHead, channels: [Channel])?

  private var keyspace: KeyspaceName { selection.keyspace }

  init(of selection: ChannelSelection, in source: ChannelRepository, on connection: Connection) throws {
    self.selection = selection
    repository = try source.openToRead(selection.keyspace)
    self.connection = connection
  }

  mutating func lines() async throws -> [String] {
    guard let catalog = try await repository.readIfPresent() else { throw repository.absence(of: keyspace) }
    if known?.head != catalog.head { known = (catalog.head, try await channels(in: catalog)) }
    let channels = known?.channels ?? []
    return connection.json ? [json(of: channels).text] : lines(of: channels, in: catalog.head)
  }

  private func channels(in catalog: Catalog) async throws -> [Channel] {
    let tags = catalog.head.tags.filter { selection.channel == nil || $0.name == selection.channel }
    let newest = catalog.head.versions.suffix(1).map(\.number)
    let versions = try await catalog.versions(Set(tags.map(\.version) + newest), of: keyspace)
    if let channel = selection.channel, tags.isEmpty {
      throw ClientFailure(.failed, "\(keyspace) has no channel \(channel)").with(.listVersions)
    }
    return tags.compactMap { tag in versions.first { $0.number == tag.version }.map { (tag, $0) } }
  }

  private func lines(of channels: [Channel], in head: RepositoryHead) -> [String] {
    var lines = ["\(keyspace) in \(repository.store.address): its machines send no reports", ""]
    guard !channels.isEmpty else { return lines + ["No version is on a channel."] }
    let rows: [[String]] = channels.map { tag, version in
      let previous = tag.previous.map { "v\($0)" + (tag.isRolledBack ? " (withdrawn)" : "") }
      return [
        "\(tag.name)", version.name, ChannelStatusOutput.age(version.created), previous ?? "",
        VersionNote.subject(of: version.message),
      ]
    }
    lines += ChannelStatusOutput.table(
      ["CHANNEL", "VERSION", "PUBLISHED", "PREVIOUS", "MESSAGE"], rows, minor: [4])
    var problems = channels.filter(\.version.isUnusable).map {
      "machines cannot deploy \($0.version.name) of \($0.tag.name): roll back, and run `streamdiff repo verify`"
    }
    if selection.channel == nil, let newest = head.versions.last?.number,
      !head.tags.contains(where: { $0.version == newest || $0.previous == newest })
    {
      problems.append("the newest version, v\(newest), is on no channel")
    }
    return problems.isEmpty ? lines : lines + ["", "Needs attention:"] + problems
  }

  private func json(of channels: [Channel]) -> JSON {
    let listed: [JSON] = channels.map { tag, version in
      let previous: JSON = tag.previous.map { .number($0) } ?? .null
      return .object([
        ("channel", .string("\(tag.name)")), ("version", .number(version.number)),
        ("previous_version", previous),
        ("rollback", .bool(tag.isRolledBack)), ("published", .string(readable(timestamp: version.created))),
        ("message", .string(version.message)),
      ])
    }
    return .object([
      ("keyspace", .string("\(keyspace)")), ("repository", .string("\(repository.store.address)")),
      ("channels", .array(listed)), ("rollout", .null),
    ])
  }
}

extension RepositoryHead.Tag {
  fileprivate var isRolledBack: Bool { version < previous ?? 0 }
}
