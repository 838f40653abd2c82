import StreamDiffCore

/// Saves what a client knows of forced groups, beside its `AddressStore`. Calls block.
///
/// There is a file for each CA and address. A server may speak only for the groups that share its CA, and a clone has the CA
/// and the ids of its original. All cleartext servers count as one CA.
struct GroupStore: Sendable {
  /// Stands for all addresses. Release 0.10.0 saves only this file, and its servers name no sites.
  static let anySite: String = ""

  private let directories: [PrivateDirectory] = AddressStore.directories(suffix: ".groups")
  private let authorities: [Digest]
  private let isCleartext: Bool
  /// Each is a `GroupSuccession.site(at:)`.
  var sites: Set<String> = []

  /// - Parameter authorities: the digests of the CAs; empty for cleartext.
  init(authorities: [Digest]) {
    isCleartext = authorities.isEmpty
    self.authorities = isCleartext ? [SHA256.digest(Array("cleartext".utf8))] : authorities
  }

  private var names: [Digest] { names(of: sites.union([Self.anySite])) }

  private func names(of sites: Set<String>) -> [Digest] {
    authorities.flatMap { authority in
      sites.sorted().map { $0 == Self.anySite ? authority : SHA256.digest(authority.bytes + $0.utf8) }
    }
  }

  /// The files that exist.
  var paths: [String] { directories.flatMap { names.map($0.path) }.filter(PathText.exists) }

  /// What `save` writes. A user may reach any number of cleartext groups, so those that were never forced are left out.
  func savedPart(of known: GroupSuccession) -> GroupSuccession { isCleartext ? known.forcedFamilies : known }

  /// - Returns: what all files say together, and the paths of the damaged ones.
  func load() -> (known: GroupSuccession, damaged: [String]) {
    var known = GroupSuccession()
    var damaged: [String] = []
    for directory in directories {
      for name in names {
        guard let bytes = directory.peek(name, limit: GroupSuccession.maximumFileBytes) else { continue }
        if let saved = GroupSuccession(file: bytes) {
          known = known.merging(saved)
        } else {
          damaged.append(directory.path(of: name))
        }
      }
    }
    return (known, damaged)
  }

  /// Adds to the files of the first directory that can be written. Other processes may have saved more meanwhile.
  func save(_ known: GroupSuccession) throws {
    var failure: (any Error)?
    for directory in directories {
      do {
        return try directory.withLock {
          for name in names(of: sites) {
            try write(savedPart(of: known), as: name, in: directory)
          }
        }
      } catch {
        failure = failure ?? error
      }
    }
    if let failure { throw failure }
  }

  /// Removes a family from every file.
  func forget(familyOf group: GroupID) throws {
    for directory in directories {
      for name in names {
        guard let saved = read(name, in: directory), saved.successor(of: group) != nil else { continue }
        try directory.write(saved.forgetting(familyOf: group).file, as: name, isDurable: true)
      }
    }
  }

  private func write(_ known: GroupSuccession, as name: Digest, in directory: PrivateDirectory) throws {
    let saved = read(name, in: directory)
    let merged = saved?.merging(known) ?? known
    guard merged != saved else { return }
    try directory.write(merged.file, as: name, isDurable: merged.hasForcing)
  }

  private func read(_ name: Digest, in directory: PrivateDirectory) -> GroupSuccession? {
    directory.peek(name, limit: GroupSuccession.maximumFileBytes).flatMap { GroupSuccession(file: $0) }
  }
}
