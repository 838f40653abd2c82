import StreamDiffCore

/// Identifies a repository. It is drawn when the repository is created, and signatures and encryption are bound to it.
package struct RepositoryID: RandomID {
  package let high: UInt64
  package let low: UInt64

  package init(high: UInt64, low: UInt64) { (self.high, self.low) = (high, low) }
}

/// The only mutable object of a repository: it lists the versions.
///
/// Each version adds about 45 bytes, and every machine fetches the whole head after each change.
package struct RepositoryHead: Hashable, Sendable {
  package struct Version: Hashable, Sendable {
    package let number: UInt64
    /// Unix seconds on the writer's clock.
    package let time: UInt64
    package let manifest: ObjectReference

    package init(number: UInt64, time: UInt64, manifest: ObjectReference) {
      (self.number, self.time, self.manifest) = (number, time, manifest)
    }
  }

  /// A pruned version whose objects stay, because a reader may still be fetching them.
  package struct Retired: Hashable, Sendable {
    package let version: Version
    /// Unix seconds.
    package let since: UInt64

    package init(version: Version, since: UInt64) { (self.version, self.since) = (version, since) }
  }

  /// How many generations a head can tell its ancestors of.
  static let rememberedSwaps = 32

  package let id: RepositoryID
  /// Starts at 1 and rises with every swap.
  package private(set) var generation: UInt64 = 1
  /// Whether the user has promised that writers never run at the same time. Swaps are then unconditional.
  package let isSingleWriter: Bool
  /// In ascending order.
  package private(set) var versions: [Version] = []
  package private(set) var retired: [Retired] = []
  /// In ascending order. They name only versions in `versions`.
  package private(set) var tags: [Tag] = []
  /// Numbers are not used again after a prune.
  package private(set) var nextVersion: UInt64 = 1
  /// The random tokens of the latest generations, this one last.
  private var tokens: [UInt64]

  package init(id: RepositoryID, isSingleWriter: Bool, token: UInt64) {
    (self.id, self.isSingleWriter, tokens) = (id, isSingleWriter, [token])
  }

  /// A head that replaces a lost one, and so knows no ancestors.
  init(
    rebuilding id: RepositoryID, generation: UInt64, versions: [Version], nextVersion: UInt64,
    isSingleWriter: Bool, token: UInt64
  ) {
    self.init(id: id, isSingleWriter: isSingleWriter, token: token)
    (self.generation, self.versions, self.nextVersion) = (generation, versions, nextVersion)
  }

  /// Tells this head from any other of its generation.
  var token: UInt64 { tokens[tokens.count - 1] }

  /// The token that this head, or its ancestor, had at `generation`; `nil` if that is too long ago, or in the future.
  func token(at generation: UInt64) -> UInt64? {
    guard generation <= self.generation, self.generation - generation < tokens.count else { return nil }
    return tokens[tokens.count - 1 - Int(self.generation - generation)]
  }

  /// Refuses a head that has no space for another version.
  package func checkSpace() throws(RepositoryError) {
    guard versions.count + retired.count >= RepositoryLimits.versions else { return }
    throw RepositoryError(
      .refused,
      "the repository has \(RepositoryLimits.versions) versions, which is the limit: remove some with "
        + "`streamdiff repo prune` (pruned versions count until their grace period ends)")
  }

  package func adding(_ manifest: ObjectReference, time: UInt64, tags: [Tag]? = nil, token: UInt64)
    throws(RepositoryError)
    -> RepositoryHead
  {
    try checkSpace()
    var next = successor(token)
    next.versions.append(Version(number: nextVersion, time: time, manifest: manifest))
    next.nextVersion += 1
    next.tags = tags ?? self.tags
    return next
  }

  /// - Parameter versions: some of this head's, in order. A retired version may have lost its objects, so it never returns.
  package func keeping(_ versions: [Version], retired: [Retired], token: UInt64) -> RepositoryHead {
    let known = Set(self.versions + self.retired.map(\.version))
    precondition(Set(versions).isSubset(of: self.versions), "a prune cannot add versions")
    precondition(retired.allSatisfy { known.contains($0.version) }, "only a known version can be retired")
    var next = successor(token)
    (next.versions, next.retired) = (versions, retired)
    let listed = Set(versions.map(\.number))
    precondition(tags.allSatisfy { listed.contains($0.version) }, "a prune cannot remove a tagged version")
    for index in tags.indices {
      next.tags[index].previous = tags[index].previous.flatMap { listed.contains($0) ? $0 : nil }
    }
    return next
  }

  func replacing(tags: [Tag], token: UInt64) -> RepositoryHead {
    var next = successor(token)
    next.tags = tags
    return next
  }

  func replacing(_ manifests: [UInt64: ObjectReference], token: UInt64) -> RepositoryHead {
    func replaced(_ version: Version) -> Version {
      Version(
        number: version.number, time: version.time, manifest: manifests[version.number] ?? version.manifest)
    }
    var next = successor(token)
    next.versions = versions.map(replaced)
    next.retired = retired.map { Retired(version: replaced($0.version), since: $0.since) }
    return next
  }

  /// This head without some versions. A tag of such a version goes back to its previous one, or is removed.
  func forgetting(_ numbers: Set<UInt64>) -> RepositoryHead {
    var head = self
    head.versions.removeAll { numbers.contains($0.number) }
    head.retired.removeAll { numbers.contains($0.version.number) }
    head.tags = tags.compactMap { tag in
      let kept = [tag.version, tag.previous].compactMap(\.self).filter { !numbers.contains($0) }
      return kept.first.map { Tag(name: tag.name, version: $0, previous: kept.dropFirst().first) }
    }
    return head
  }

  /// A machine keeps its version if its channel is gone, and that may be a thief's. A channel that has moved therefore
  /// falls back to an older version. A tag that has only named one version is removed with it.
  func keepingChannels(forgetting numbers: Set<UInt64>) -> (RepositoryHead, warnings: [String]) {
    var head = forgetting(numbers)
    var warnings: [String] = []
    head.tags = tags.compactMap { tag in
      if let kept = head.tag(named: tag.name) { return kept }
      guard tag.previous != nil, let older = head.versions.last(where: { $0.number < tag.version }) else {
        warnings.append(
          "\(tag.name) loses its version: its machines keep v\(tag.version) until you publish to it")
        return nil
      }
      warnings.append(
        "\(tag.name) loses its last two versions, and goes to the next older one, v\(older.number): choose another "
          + "with `streamdiff rollback --to`")
      return Tag(name: tag.name, version: older.number, previous: nil)
    }
    return (head, warnings)
  }

  private func successor(_ token: UInt64) -> RepositoryHead {
    var next = self
    next.generation += 1
    next.tokens = (tokens + [token]).suffix(Self.rememberedSwaps)
    return next
  }
}

///     features | generation | single writer | tokens | next version | versions | retired | tags, with that feature
extension RepositoryHead {
  package var encoded: [UInt8] {
    var writer = FieldWriter()
    writer.requiredFeatures(tags.isEmpty ? [] : [.tags])
    writer.number(generation)
    writer.flag(isSingleWriter)
    writer.list(tokens) { $1.number($0) }
    writer.number(nextVersion)
    writer.list(versions) { $0.write(to: &$1) }
    writer.list(retired) { retired, writer in
      retired.version.write(to: &writer)
      writer.number(retired.since)
    }
    if !tags.isEmpty { writer.list(tags) { $0.write(to: &$1) } }
    return writer.bytes
  }

  package init(decoding body: [UInt8], id: RepositoryID) throws(RepositoryError) {
    var reader = FieldReader(body[...], of: "the head")
    let hasTags = try !reader.requiredFeatures(among: [.tags]).isEmpty
    self.id = id
    generation = UInt64(try reader.number("generation"))
    isSingleWriter = try reader.flag()
    tokens = try reader.list("number of tokens", atMost: Self.rememberedSwaps) {
      reader throws(RepositoryError) in
      try reader.wideNumber()
    }
    nextVersion = UInt64(try reader.number("next version"))
    versions = try reader.list("number of versions", atMost: RepositoryLimits.versions, Version.read)
    retired = try reader.list(
      "number of retired versions", atMost: RepositoryLimits.versions - versions.count
    ) {
      reader throws(RepositoryError) in
      Retired(version: try Version.read(from: &reader), since: UInt64(try reader.number("time")))
    }
    if hasTags { tags = try reader.list("number of tags", atMost: RepositoryLimits.tags, Tag.read) }
    try reader.end()
    let listed = Set(hasTags ? versions.map(\.number) : [])
    guard hasTags != tags.isEmpty, zip(tags, tags.dropFirst()).allSatisfy({ $0.name < $1.name }),
      tags.allSatisfy({ listed.contains($0.version) && listed.contains($0.previous ?? $0.version) })
    else { throw reader.malformed("its tags and versions contradict each other") }
    let all = versions + retired.map(\.version)
    guard !tokens.isEmpty, tokens.count <= generation, nextVersion > 0,
      zip(versions, versions.dropFirst()).allSatisfy({ $0.number < $1.number }),
      Set(all.map(\.number)).count == all.count,
      all.allSatisfy({ (1..<nextVersion).contains($0.number) && $0.manifest.generation < generation })
    else { throw reader.malformed("its versions and generations contradict each other") }
  }
}

/// `number | time | manifest`
extension RepositoryHead.Version {
  fileprivate func write(to writer: inout FieldWriter) {
    writer.number(number)
    writer.number(time)
    manifest.write(to: &writer)
  }

  fileprivate static func read(from reader: inout FieldReader) throws(RepositoryError) -> Self {
    Self(
      number: UInt64(try reader.number("version")), time: UInt64(try reader.number("time")),
      manifest: try ObjectReference.read(from: &reader))
  }
}
