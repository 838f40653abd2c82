import Glibc
import StreamDiffCore
import StreamDiffFiles
import Synchronization

/// What identifies a head among all that a repository has had or could have had.
package struct SeenHead: Hashable, Sendable {
  let id: RepositoryID
  let generation: UInt64
  let token: UInt64
  /// The SHA-256 of the stored head.
  let digest: Digest
  /// Tells a rebuild which versions have existed.
  let nextVersion: UInt64

  init(_ head: RepositoryHead, stored: [UInt8]) {
    (id, generation, token, digest) = (head.id, head.generation, head.token, SHA256.digest(stored))
    nextVersion = head.nextVersion
  }

  /// - Parameter line: `ID GENERATION TOKEN SHA256 NEXT-VERSION`
  package init?(line: [UInt8]) {
    let words = String(decoding: line, as: UTF8.self).split(whereSeparator: \.isWhitespace)
    guard words.count == 5, let id = RepositoryID(words[0]), let generation = UInt64(words[1]),
      let token = UInt64(words[2]), let digest = Digest(hex: words[3]), let nextVersion = UInt64(words[4]),
      max(generation, nextVersion) <= RepositoryLimits.number
    else { return nil }
    (self.id, self.generation, self.token, self.digest) = (id, generation, token, digest)
    self.nextVersion = nextVersion
  }

  package var line: [UInt8] { Array("\(id) \(generation) \(token) \(digest) \(nextVersion)\n".utf8) }

  /// Why `head` cannot be this head or a successor of it; `nil` if it can.
  func objection(to head: RepositoryHead, _ seen: SeenHead) -> RepositoryError? {
    if head.id != id {
      return RepositoryError(.untrusted, "it is repository \(head.id), but \(id) was there before")
    }
    if head.generation < generation {
      return RepositoryError(
        .stale, "its head has generation \(head.generation), but this machine has already seen \(generation)")
    }
    if head.generation == generation ? seen != self : head.token(at: generation) ?? token != token {
      return RepositoryError(
        .untrusted, "its head does not descend from the generation \(generation) that this machine has seen")
    }
    return nil
  }
}

/// Remembers the newest head that was seen at one address under one key, since an old head has a valid signature too.
/// Calls block.
///
/// Disks may take turns in a directory. The key's file holds the head of the present repository, and each of the disks has
/// a file of its own besides. A repository joins them only if the user creates or accepts it at that path.
///
/// Whoever controls that path can present any of the accepted disks. An S3 or web address holds only one repository.
///
/// It cannot detect a replay at the first contact with an address, or a fork that is 32 or more generations ahead. Each
/// repository should have its own key, so that none can stand in for another.
final class HeadMemory: Sendable {
  struct Record: Sendable {
    let seen: SeenHead
    /// `nil` if this process has seen the head.
    fileprivate let file: Digest?
  }

  private struct State {
    var newest: [RepositoryID: SeenHead] = [:]
    var present: RepositoryID?
    var hasWarned = false
  }

  private static let suffix = ".head"

  private let address: RepositoryAddress
  /// Holds the files of all keys for this address.
  private let directory: PrivateDirectory?
  private let directoryPath: String?
  private let name: Digest
  /// The file of a command that has only the encryption key, if this one also checks a signature.
  private let weakerName: Digest?
  private let warn: @Sendable (String) -> Void
  private let local: LocalState
  private let state = Mutex(State())

  init(
    of store: any ObjectStore, keys: RepositoryKeys, in local: LocalState,
    warn: @escaping @Sendable (String) -> Void
  ) {
    address = store.address
    (self.local, self.warn) = (local, warn)
    directoryPath = local.stateDirectory.map { "\($0)/\(SHA256.digest(Self.identity(of: store)))" }
    directory = directoryPath.map { PrivateDirectory($0, suffix: Self.suffix) }
    // Each key has its own file, so that a head which nobody authenticated cannot displace one that was.
    name = SHA256.digest(keys.signer?.raw ?? keys.encryption?.fingerprint ?? [])
    weakerName = keys.signer == nil ? nil : keys.encryption.map { SHA256.digest($0.fingerprint) }
  }

  /// Symbolic links are not resolved, because whoever controls the storage may change them.
  private static func identity(of store: any ObjectStore) -> [UInt8] {
    let address = store.address
    switch address.location {
    case .web: return Array(address.description.utf8)
    case .s3: return Array("\(address) \(store.endpoint ?? "")".utf8)
    case .directory(let path):
      let current = getcwd(nil, 0)
      defer { free(current) }
      let start = path.hasPrefix("/") ? "" : current.map { PathText.string(cString: $0) } ?? ""
      var components: [ArraySlice<UInt8>] = []
      for name in PathText.bytes("\(start)/\(path)").split(separator: UInt8(ascii: "/")) {
        if name.elementsEqual("..".utf8) {
          _ = components.popLast()
        } else if !name.elementsEqual(".".utf8) {
          components.append(name)
        }
      }
      return components.flatMap { [UInt8(ascii: "/")] + $0 }
    }
  }

  private func shownPath(_ name: Digest) -> String? {
    directory.map { printable(PathText.bytes($0.path(of: name))) }
  }

  /// Whether this user has seen a repository at the address, under any key.
  var hasRecords: Bool { directoryPath.map { access(PathText.cString($0), F_OK) == 0 } ?? false }

  /// What this process and the disk remember. Call it before fetching the head, because another process may see a newer one
  /// meanwhile.
  func recall() throws(RepositoryError) -> [Record] {
    var recalled = try records(in: name)
    if let present = recalled.first { recalled += try records(in: Self.aside(present.seen.id, from: name)) }
    return state.withLock { $0.newest.values.map { Record(seen: $0, file: nil) } } + recalled
  }

  private func records(in file: Digest) throws(RepositoryError) -> [Record] {
    try stored(file).map { [Record(seen: $0, file: file)] } ?? []
  }

  private func stored(_ name: Digest) throws(RepositoryError) -> SeenHead? {
    guard let line = directory?.peek(name, limit: 1 << 10) else { return nil }
    guard let seen = SeenHead(line: line) else {
      throw RepositoryError(
        .refused, "\(shownPath(name) ?? "") is damaged: delete it to accept the present head of \(address)")
    }
    return seen
  }

  /// The file that holds the head of a repository that has taken turns with another.
  private static func aside(_ id: RepositoryID, from name: Digest) -> Digest {
    SHA256.digest(name.bytes + id.bytes)
  }

  /// The file whose presence shows, for all keys, that the user has created or accepted a repository here.
  private static func admission(of id: RepositoryID) -> Digest { SHA256.digest(id.bytes) }

  /// The file whose presence shows that a key has used an admission. A second use would accept any old head of a repository
  /// whose record the user has deleted in favor of another.
  private static func receipt(for id: RepositoryID, of name: Digest) -> Digest {
    SHA256.digest(id.bytes + name.bytes)
  }

  private func takesTurns(_ id: RepositoryID) throws(RepositoryError) -> Bool {
    guard address.isDirectory else { return false }
    if id == local.acceptedDisk { return true }
    if try stored(Self.admission(of: id)) != nil, try stored(Self.receipt(for: id, of: name)) == nil {
      return true
    }
    return try stored(Self.aside(id, from: name)) != nil
  }

  /// The heads that a head of repository `id` must descend from. Those of other repositories make that impossible.
  func heads(binding id: RepositoryID, among recalled: [Record]) throws(RepositoryError) -> [Record] {
    guard try takesTurns(id) else { return recalled }
    let own = recalled.filter { $0.seen.id == id || $0.file == nil && local.keepsToOneRepository }
    return own.contains { $0.file != nil } ? own : own + (try records(in: Self.aside(id, from: name)))
  }

  func check(_ head: RepositoryHead, _ seen: SeenHead, against recalled: [Record]) throws(RepositoryError) {
    let objecting = try heads(binding: head.id, among: recalled).filter {
      let isAccepted = local.acceptsOlderHead == true && $0.seen.id == head.id
      return !isAccepted && $0.seen.objection(to: head, seen) != nil
    }
    guard let first = objecting.first, var error = first.seen.objection(to: head, seen) else { return }
    let cause = error.code == .stale ? "is out of date or was rolled back" : "was replaced"
    let files = objecting.compactMap { $0.file.flatMap(shownPath) }
    let remedy =
      (files.isEmpty ? "" : "delete \(files.joined(separator: " and ")) and ") + "run the command again"
    error.detail = "\(address) \(cause): \(error.detail). "
    if local.isForChannels, first.seen.id == head.id {
      error.detail +=
        "A cache may cause this for a moment. After a restore, move the head away, run `streamdiff repo rebuild` and "
        + "publish to each channel, so that the machines follow again"
      throw error
    }
    error.detail += "If that is intended, \(remedy)"
    if local.acceptsOlderHead == false, first.seen.id == head.id {
      error.detail += "; --accept-loss reads it once"
    }
    if address.isDirectory, !local.isForChannels, first.seen.id != head.id, !files.isEmpty {
      error.detail += "; if disks take turns at this path, add --accept-disk \(head.id) instead"
    }
    throw error
  }

  /// Leaves only what the disk remembers.
  func forgetOwnHeads() { state.withLock { $0.newest = [:] } }

  func remember(_ seen: SeenHead) {
    let isNew = state.withLock { state in
      let isNewer = state.newest[seen.id].map { $0.generation < seen.generation } ?? true
      if isNewer { state.newest[seen.id] = seen }
      return exchange(&state.present, with: seen.id) != seen.id || isNewer
    }
    guard isNew else { return }
    update { directory in
      if seen.id == local.acceptedDisk { try mark(Self.admission(of: seen.id), with: seen, in: directory) }
      let takesTurns = try takesTurns(seen.id)
      for name in [name, weakerName].compactMap(\.self) {
        let aside = Self.aside(seen.id, from: name)
        if takesTurns, let other = try stored(name), other.id != seen.id {
          try record(other, as: Self.aside(other.id, from: name), in: directory)
          try record(seen, as: aside, in: directory)
          try directory.write(seen.line, as: name, isDurable: true)
        } else {
          try record(seen, as: name, in: directory)
          if try stored(aside) != nil { try record(seen, as: aside, in: directory) }
        }
        if takesTurns { try mark(Self.receipt(for: seen.id, of: name), with: seen, in: directory) }
      }
    }
  }

  /// Accepts the repository that the user has just created, under all keys. A bucket holds no other from now on, but a
  /// directory may be one of several disks.
  func noteCreation(of seen: SeenHead) {
    guard !address.isDirectory else {
      return update { try mark(Self.admission(of: seen.id), with: seen, in: $0) }
    }
    forgetOwnHeads()
    directory?.prune(keepingFiles: 0, bytes: 0)
  }

  private func mark(_ file: Digest, with seen: SeenHead, in directory: PrivateDirectory) throws {
    if try stored(file) == nil { try directory.write(seen.line, as: file, isDurable: true) }
  }

  private func update(_ body: (PrivateDirectory) throws -> Void) {
    guard let directory else { return }
    do {
      try directory.withLock { try body(directory) }
    } catch {
      guard !state.withLock({ exchange(&$0.hasWarned, with: true) }) else { return }
      warn(
        "cannot record the head of \(address), so a later rollback may go unnoticed (\(error)); "
          + "set XDG_STATE_HOME to a writable directory")
    }
  }

  private func record(_ seen: SeenHead, as name: Digest, in directory: PrivateDirectory) throws {
    if let known = try stored(name) {
      guard known.id == seen.id, known.generation < seen.generation else { return }
    } else if access(PathText.cString(directory.path(of: name)), F_OK) == 0 {
      // Replacing it, for example under `sudo`, would erase what its owner has seen.
      throw RepositoryError(.refused, "\(shownPath(name) ?? "") is unreadable or belongs to another user")
    }
    try directory.write(seen.line, as: name, isDurable: true)
  }
}
