import Glibc
package import StreamDiffCore
import StreamDiffFiles

/// Records on this machine which objects a writer has sent for one head, so that its next attempt can use them or delete them.
/// A lock gives each file to one process. Without a file, only the process remembers. Calls block.
///
///     record: length u32 | body | CRC32C of the body u32
///     body:   0 | inode | writer | head      the first record
///             1 | object
///             2 | digest of the content | pack
///             3                              a swap may refer to everything before
///
/// A prune that leaves the head unchanged deletes only objects of earlier generations, so uploads stay usable exactly
/// as long as the head does. Every pack starts with random bytes, so no other writer can refer to it. Only whole packs
/// are reused, so that a value which has left the source is never published. After scattered changes, a resumed backup
/// therefore uploads most of its data again.
package final class UploadJournal {
  private enum Kind: Int { case start, object, pack, swap }

  /// Writers of one repository that can run on one machine, each with a file.
  private static let slots: UInt8 = 8
  /// Describes about a terabyte.
  private static let largestFile = 256 << 20

  /// Names this writer, also after a restart.
  private(set) var writer: Digest = SHA256.digest(randomBytes(16))
  /// Packs of values by the digest of their content. They may not have arrived.
  package private(set) var packs: [Digest: Pack] = [:]
  /// Objects that no other writer can name, and no head can refer to.
  package private(set) var unpublished: [ObjectReference] = []
  /// Whether another process can take the journal over.
  var hasFile: Bool { file != nil }
  private var head: Digest?
  private var file: OpenFile?
  private var inode: UInt64 = 0
  private var end = 0

  init(of id: RepositoryID, in stateDirectory: String?) {
    guard let stateDirectory else { return }
    let directory = PrivateDirectory(stateDirectory + "/uploads", suffix: ".upload")
    for slot in 0..<Self.slots {
      let name: Digest = SHA256.digest(id.bytes + [slot])
      guard let locked = directory.lockedFile(name) else { continue }
      (file, inode) = locked
      load(directory.read(name, limit: Self.largestFile) ?? [])
      break
    }
    directory.prune(keepingFiles: 1024, bytes: .max)
  }

  /// For tests of the parser.
  package init(decoding bytes: [UInt8]) { load(bytes) }

  /// Stops at the first record that is damaged or incomplete.
  private func load(_ bytes: [UInt8]) {
    var reader = LittleEndianReader(bytes)
    while let body = reader.field(.u32), reader.u32() == CRC32C(body).rawValue,
      (try? apply(body[...])) == true
    {
      end = bytes.count - reader.remaining
    }
    // The damaged record may have been that of a swap.
    if end < bytes.count { noteSwap() }
  }

  private func apply(_ body: ArraySlice<UInt8>) throws(RepositoryError) -> Bool {
    var reader = FieldReader(body, of: "an upload journal")
    switch (Kind(rawValue: try reader.number("kind")), head) {
    case (.start?, nil):
      // A copy of the file, as in a cloned home directory, must not share objects with the original.
      guard try reader.wideNumber() == inode else { return false }
      (writer, head) = (try reader.digest(), try reader.digest())
    case (.object?, _?): unpublished.append(try ObjectReference.read(from: &reader))
    case (.pack?, _?):
      let content: Digest = try reader.digest()
      let pack = try Pack(from: &reader, largestBlock: RepositoryLimits.largestBlockBytes)
      packs[content] = pack
      unpublished.append(pack.object)
    case (.swap?, _?): unpublished = []
    default: return false
    }
    return true
  }

  /// Forgets what was written for any other head: a prune may have deleted it.
  func select(_ head: Digest) {
    guard head != self.head else { return }
    self.head = head
    clear()
  }

  /// - Returns: `false` if the file may still have its records.
  @discardableResult
  func clear() -> Bool {
    (packs, unpublished, end) = ([:], [], 0)
    if let file, ftruncate(file.descriptor, 0) != 0 { return false }
    guard let head else { return true }
    append(.start) { [inode, writer] in
      $0.number(inode)
      $0.digest(writer)
      $0.digest(head)
    }
    return true
  }

  func add(_ object: ObjectReference) {
    unpublished.append(object)
    append(.object, object.write)
  }

  func add(_ pack: Pack, holding content: Digest) {
    packs[content] = pack
    unpublished.append(pack.object)
    append(.pack) {
      $0.digest(content)
      pack.write(to: &$0)
    }
  }

  /// Call it before a swap is sent. From then on the objects can be used again, but not deleted.
  func noteSwap() {
    unpublished = []
    append(.swap) { _ in }
  }

  /// Gives the file up after a failure, because it would then lack a record.
  private func append(_ kind: Kind, _ write: (inout FieldWriter) -> Void) {
    guard let file else { return }
    var body = FieldWriter()
    body.number(kind.rawValue)
    write(&body)
    let record: [UInt8] =
      [UInt8](littleEndian: UInt32(body.bytes.count)) + body.bytes
      + [UInt8](littleEndian: CRC32C(body.bytes).rawValue)
    if end + record.count <= min(fileSizeLimit, rlim_t(Self.largestFile)),
      (try? record.withUnsafeBytes { try file.write($0, at: UInt64(end), path: "") }) != nil
    {
      end += record.count
    } else {
      _ = ftruncate(file.descriptor, 0)
      self.file = nil
    }
  }
}
