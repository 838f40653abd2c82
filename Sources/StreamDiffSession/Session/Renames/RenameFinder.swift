import StreamDiffCore

/// Content that one side of a comparison has under one path, and the other side under another.
package struct Renames: Sendable {
  /// The peer's file `remote` has all pieces of this side's file `local`, or one of them may have grown out of the other.
  package struct Link: Sendable {
    package let local: [UInt8]
    package let remote: [UInt8]
  }

  /// A deleted file whose content has a new name.
  package struct Move: Sendable {
    let oldPath: [UInt8]
    let contents: ArraySlice<ContentID>
  }

  package var links: [Link] = []
  /// Each new name accounts for one deleted file at most.
  package var moves: [Move] = []
  /// Deleted files that a new one with mostly the same pieces replaces.
  var edits: [Move] = []
  /// The two names of each of `edits`, if the peer deletes.
  package var editedLinks: [Link] = []
  /// The files with pieces that are in neither `moves` nor `edits`.
  package var unrelated = UnrelatedFiles()
  /// The local files of `links`, and the changed local files with the same content.
  package var sharedFiles: Set<[UInt8]> = []
  /// Local files that list pages where the peer's version may list pieces, so that its content is unknown.
  var grownFiles: [[UInt8]] = []
  /// False if there were too many changes to search them. Any replaced file may then have been renamed.
  package var isComplete = true
}

extension ChangePlan {
  /// Stops counting the files that have a new name, with or without an edit.
  package mutating func excuse(_ renames: Renames) {
    for move in renames.moves + renames.edits { excuse(move.oldPath[...]) }
  }
}

/// Finds renames in the operations that a comparison of two directories plans.
///
/// The comparison shows which pieces only the peer has under a path, but not the peer's records. A local file therefore
/// matches a path of the peer that has all of its pieces, or for a large file all of its pages. Links and empty files
/// have no pieces, and match by their last name.
///
/// A log usually grows before it is rotated. Such a file is matched by its first piece or by its `RotatedName`. This orders
/// the writes, but does not exempt a deletion from the guard.
///
/// The search takes up to 256 MiB, and the guard counts a rename that it misses as a deletion. The server stores
/// renamed content under both names until the push ends.
package struct RenameFinder: Sendable {
  package enum Side: Sendable {
    case local
    case remote
  }

  /// Visits the local record of each path, in order.
  package typealias Read = ([[UInt8]], (DirectoryRecord) -> Void) throws -> Void

  /// A file or link whose record differs.
  private struct Change: Sendable {
    let path: [UInt8]
    /// `nil` if both sides have the path.
    let onlySide: Side?
    /// The pages and pieces that only the peer has, as indices of `ids`.
    var remoteIDs: Range<Int>
    /// The pieces of a new file that only this side has.
    var sample = EditedCopies.Sample()
  }

  /// The content of one or more changed local files.
  private struct Content {
    /// The items of the record, sorted, each once.
    let ids: [ContentID]
    /// Indices of `changes`.
    var files: [Int] = []
    /// The files that can still be one end of a move.
    var unpaired: ArraySlice<Int> = []
    var isShared = false
  }

  private struct LocalFiles {
    var contents: [Content] = []
    /// For an index of `changes`, the index of its content.
    var contentOfFile: [Int: Int] = [:]
    /// Each content under one of its IDs.
    var anchors: [ContentID: [Int]] = [:]
    /// For an ID, the first content that begins with it.
    var beginnings: [ContentID: Int] = [:]
    /// Files without pieces that the peer lacks, by their last name.
    var withoutPieces: [ArraySlice<UInt8>: [Int]] = [:]
  }

  /// In key order.
  private var changes: [Change] = []
  private var ids: [ContentID] = []
  private var freeBytes: Int
  private let deletingSide: Side

  /// - Parameter deletingSide: the side that is made equal to the other.
  package init(deletingSide: Side) {
    self.deletingSide = deletingSide
    freeBytes = SessionLimits.renameBytes
  }

  var isComplete: Bool { freeBytes >= 0 }

  /// - Parameter operations: the next ones of the comparison, in key order.
  package mutating func add(_ operations: [PlannedOperation]) {
    for operation in operations where isComplete { add(operation) }
    if !isComplete { (changes, ids) = ([], []) }
  }

  private mutating func add(_ operation: PlannedOperation) {
    guard DirectoryKey.isRecord(operation.key) else {
      guard changes.last?.path[...] == DirectoryKey.path(of: operation.key),
        let id = ContentID(key: operation.key)
      else { return }
      guard operation.change == .delete else { return sample(id) }
      ids.append(id)
      changes[changes.count - 1].remoteIDs = changes[changes.count - 1].remoteIDs.lowerBound..<ids.count
      freeBytes -= MemoryLayout<ContentID>.size
      return
    }
    let path = Array(operation.key.dropLast())
    freeBytes -= 200 + path.count + operation.bytes / DirectoryRecord.itemBytes * MemoryLayout<ContentID>.size
    guard !DirectoryKey.isDirectory(path) else { return }
    let side: Side? = operation.change == .delete ? .remote : operation.expectation == .absent ? .local : nil
    changes.append(Change(path: path, onlySide: side, remoteIDs: ids.count..<ids.count))
  }

  private mutating func sample(_ id: ContentID) {
    let last = changes.count - 1
    guard deletingSide == .remote, changes[last].onlySide == .local else { return }
    let before = changes[last].sample.ids.count
    changes[last].sample.add(id)
    freeBytes -= (changes[last].sample.ids.count - before) * MemoryLayout<ContentID>.size
  }

  /// Divides the deleted files that have not moved into edited and unrelated ones.
  private func findEdits(_ renames: inout Renames, localContents: ([UInt8]) -> [ContentID]) {
    let moved = Set(renames.moves.map(\.oldPath))
    let deleted = changes.filter { $0.onlySide == deletingSide && !moved.contains($0.path) }
    guard !deleted.isEmpty else { return }
    let isPush = deletingSide == .remote
    let taken = Set(
      renames.links.filter { moved.contains(isPush ? $0.remote : $0.local) }.map {
        isPush ? $0.local : $0.remote
      })
    let added = changes.filter { $0.onlySide == (isPush ? .local : .remote) && !taken.contains($0.path) }
    // A push names the lost files in its refusal.
    guard isPush || !added.isEmpty else { return }
    let samples = added.map { isPush ? $0.sample : EditedCopies.Sample(ids[$0.remoteIDs]) }
    var copies = EditedCopies(among: samples)
    var edited: Set<Int> = []
    for old in deleted {
      let contents = isPush ? ids[old.remoteIDs] : localContents(old.path)[...]
      let move = Renames.Move(oldPath: old.path, contents: contents)
      if let copy = copies.takeCopy(of: contents) {
        edited.insert(copy)
        renames.edits.append(move)
        if isPush { renames.editedLinks.append(Renames.Link(local: added[copy].path, remote: old.path)) }
      } else if !contents.isEmpty {
        renames.unrelated.deleted.append(move)
      }
    }
    for index in added.indices where samples[index].pieces > 0 && !edited.contains(index) {
      renames.unrelated.added.append((added[index].path, samples[index].pieces))
    }
  }

  /// Call this after the last operation. Blocks if `read` does.
  /// - Parameter localContents: the sorted pages and pieces of a local file, if this side deletes.
  package func find(reading read: Read, localContents: ([UInt8]) -> [ContentID] = { _ in [] }) throws
    -> Renames
  {
    var renames = Renames(isComplete: isComplete)
    guard changes.count > 1 || deletingSide == .remote && changes.first?.onlySide == .remote,
      changes.contains(where: { $0.onlySide != .local })
    else { return renames }
    var local = try localFiles(read)
    for index in changes.indices where changes[index].onlySide != .local {
      match(index, in: &local, &renames)
    }
    linkRotatedFiles(local, &renames)
    findEdits(&renames, localContents: localContents)
    for content in local.contents where content.isShared {
      renames.sharedFiles.formUnion(content.files.map { changes[$0].path })
    }
    return renames
  }

  private func localFiles(_ read: Read) throws -> LocalFiles {
    var local = LocalFiles()
    var numbers: [Int: Int] = [:]
    var rest = changes.indices.filter { changes[$0].onlySide != .remote }[...]
    while !rest.isEmpty {
      try read(rest.prefix(SessionLimits.batchOperations).map { changes[$0].path }) { record in
        let file = rest.removeFirst()
        guard case .file(let depth, _, let items) = record.content, let key = record.content.key else {
          guard changes[file].onlySide == .local else { return }
          local.withoutPieces[BytePath(changes[file].path).name, default: []].append(file)
          return
        }
        let number = numbers[key] ?? local.contents.count
        if number == local.contents.count {
          let ids = Set(items.map { ContentID($0.digest, isPage: depth > 0) }).sorted()
          numbers[key] = number
          local.contents.append(Content(ids: ids))
          // Many files may share a piece, such as one of zeros.
          let anchor = ids.first { local.anchors[$0] == nil } ?? ids[0]
          local.anchors[anchor, default: []].append(number)
          let first = ContentID(items[0].digest, isPage: depth > 0)
          if local.beginnings[first] == nil { local.beginnings[first] = number }
        }
        local.contentOfFile[file] = number
        local.contents[number].files.append(file)
        if deletingSide == .remote || changes[file].onlySide == .local {
          local.contents[number].unpaired.append(file)
        }
      }
    }
    return local
  }

  /// Links each replaced file to the changed files that may continue its old content.
  private func linkRotatedFiles(_ local: LocalFiles, _ renames: inout Renames) {
    var replaced: [[UInt8]: Int] = [:]
    for (index, change) in changes.enumerated() where change.onlySide == nil { replaced[change.path] = index }
    guard !replaced.isEmpty else { return }
    func link(old: Int, new: Int) {
      guard old != new, changes[old].onlySide == nil, changes[new].onlySide != deletingSide else { return }
      if deletingSide == .local {
        renames.sharedFiles.insert(changes[old].path)
      } else if let content = local.contentOfFile[new], !local.contents[content].isShared {
        renames.links.append(Renames.Link(local: changes[new].path, remote: changes[old].path))
      }
    }
    for (index, change) in changes.enumerated() {
      for origin in RotatedName.origins(of: change.path) {
        if let old = replaced[origin] { link(old: old, new: index) }
      }
      for id in ids[change.remoteIDs] {
        guard let file = local.beginnings[id].map({ local.contents[$0].files[0] }) else { continue }
        if deletingSide == .local { link(old: file, new: index) } else { link(old: index, new: file) }
      }
    }
  }

  /// Finds the local files whose content the peer has under the path of one change.
  private func match(_ index: Int, in local: inout LocalFiles, _ renames: inout Renames) {
    let remote = changes[index]
    let remoteOnly = ids[remote.remoteIDs]
    func link(_ file: Int, isMove: Bool) {
      renames.links.append(Renames.Link(local: changes[file].path, remote: remote.path))
      guard isMove else { return }
      let oldPath = deletingSide == .remote ? remote.path : changes[file].path
      renames.moves.append(Renames.Move(oldPath: oldPath, contents: remoteOnly))
    }
    if remoteOnly.isEmpty, remote.onlySide == .remote {
      if let file = local.withoutPieces[BytePath(remote.path).name]?.popLast() {
        link(file, isMove: true)
      }
      return
    }
    // The peer's file may also have any piece of the local file of the same path.
    let own = local.contentOfFile[index]
    let common = own.map { local.contents[$0].ids[...] } ?? []
    if common.first?.isPiece == false, remoteOnly.first?.isPiece != false {
      renames.grownFiles.append(remote.path)
    }
    let listed = remoteOnly.first?.isPiece == false ? remoteOnly.prefix { !$0.isPiece } : remoteOnly
    for id in [remoteOnly, common].joined() {
      for number in local.anchors[id] ?? [] where number != own {
        let wanted = local.contents[number].ids
        guard wanted.allSatisfy({ remoteOnly.has($0) || common.has($0) }) else { continue }
        // A file that replaces another one may share pieces with it, which the comparison does not list.
        let isCopy = !listed.isEmpty && listed.allSatisfy(wanted[...].has)
        let canMove = (deletingSide == .local || remote.onlySide == .remote) && isCopy
        let partner = canMove ? local.contents[number].unpaired.popFirst() : nil
        local.contents[number].isShared = true
        link(partner ?? local.contents[number].files[0], isMove: partner != nil)
      }
    }
  }
}

extension DirectoryRecord.Content {
  /// A hash that identifies a file's bytes within this process; `nil` for an empty file, a link or a directory.
  package var key: Int? {
    guard case .file(_, _, let items) = self, !items.isEmpty else { return nil }
    return hashValue
  }
}
