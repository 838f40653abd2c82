package import StreamDiffCore

/// The tags of a repository. They are part of the head, so its signature and its protection against replay cover them.
extension RepositoryHead {
  package struct Tag: Hashable, Sendable {
    package let name: VersionTag
    package let version: UInt64
    /// The version that the tag named before its last move. A prune keeps it too, unless it is told to forget it.
    package var previous: UInt64?
  }

  /// A request to name a version.
  package struct Tagging: Sendable {
    package let name: VersionTag
    /// Whether to take the tag from another version.
    package let moves: Bool
    package let condition: TagChange.Condition

    /// - Throws: `.refused` for a name that `--at` would take for a date.
    package init(_ name: VersionTag, moves: Bool, if condition: TagChange.Condition = .any)
      throws(RepositoryError)
    {
      guard Selector(name.description) == nil else {
        throw RepositoryError(
          .refused,
          "--at would take the tag \(name) for a date in a repository: choose another, such as release-\(name)"
        )
      }
      (self.name, self.moves, self.condition) = (name, moves, condition)
    }
  }

  package func tag(named name: VersionTag) -> Tag? { tags.first { $0.name == name } }

  /// The tags after a request, in ascending order.
  /// - Parameter number: a listed version, or the next one.
  package func tags(after request: Tagging, naming number: UInt64) throws(RepositoryError) -> [Tag] {
    let name: VersionTag = request.name
    let current: UInt64? = tag(named: name)?.version
    guard request.condition.refusal(of: name, naming: current.map { VersionNumber($0) }) == nil else {
      throw RepositoryError(
        .refused,
        "tag \(name) \(current.map { "names v\($0)" } ?? "does not exist"), but the condition was "
          + "\(request.condition.text): the tag has not moved")
    }
    guard current != number else { return tags }
    if let current, !request.moves {
      throw RepositoryError(
        .refused,
        "tag \(name) already names v\(current): choose another, or run `streamdiff repo tag` with --move")
    }
    guard current != nil || tags.count < RepositoryLimits.tags else {
      throw RepositoryError(
        .refused,
        "a repository has at most \(RepositoryLimits.tags) tags: remove one with `streamdiff repo untag`")
    }
    return (tags.filter { $0.name != name } + [Tag(name: name, version: number, previous: current)])
      .sorted { $0.name < $1.name }
  }
}

/// `name | version | previous version, or 0`
extension RepositoryHead.Tag {
  func write(to writer: inout FieldWriter) {
    writer.counted(name.description.utf8)
    writer.number(version)
    writer.number(previous ?? 0)
  }

  static func read(from reader: inout FieldReader) throws(RepositoryError) -> Self {
    let text = try reader.counted("length of a tag", atMost: VersionTag.maximumBytes)
    guard let name = VersionTag(String(decoding: text, as: UTF8.self)) else {
      throw reader.malformed("a tag has an invalid name")
    }
    let version = UInt64(try reader.number("tagged version"))
    let previous = UInt64(try reader.number("previous version of a tag"))
    return Self(name: name, version: version, previous: previous == 0 ? nil : previous)
  }
}
