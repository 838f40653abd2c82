package import StreamDiffCore

/// An object that consists of blocks, each of which can be fetched, checked and decoded alone.
///
///     [salt 32] | block | block | …
package struct Pack: Hashable, Sendable {
  struct Block: Hashable, Sendable {
    /// Where the block is in the object.
    let range: Range<Int>
    let plainBytes: Int
    /// The SHA-256 of the stored bytes.
    let digest: Digest
  }

  package let object: ObjectReference
  /// Random bytes, so that two writers never share a pack. Release 0.3.0 writes them only if the repository is encrypted.
  /// The table repeats them, so that a ranged read needs no second request.
  package let salt: [UInt8]
  let blocks: [Block]
}

/// `object | salt | for each block: stored size | plain size | SHA-256`
extension Pack {
  static let blockLimit = 1 << 10

  func write(to writer: inout FieldWriter) {
    object.write(to: &writer)
    writer.counted(salt)
    writer.list(blocks) { block, writer in
      writer.number(block.range.count)
      writer.number(block.plainBytes)
      writer.digest(block.digest)
    }
  }

  init(from reader: inout FieldReader, largestBlock: Int) throws(RepositoryError) {
    object = try ObjectReference.read(from: &reader)
    salt = Array(try reader.counted("length of a salt", atMost: ObjectCipher.saltBytes))
    var (end, plainTotal) = (salt.count, 0)
    blocks = try reader.list("number of blocks", atMost: Self.blockLimit) { reader throws(RepositoryError) in
      let start = end
      // zstd adds less than 1 % and 64 bytes to what it cannot compress, and the cipher adds a tag.
      end += try reader.number("stored size of a block", atMost: largestBlock + largestBlock / 100 + 80)
      let plainBytes = try reader.number("size of a block", atMost: largestBlock)
      guard end > start, plainBytes > 0 else { throw reader.malformed("a block is empty") }
      plainTotal += plainBytes
      return Block(range: start..<end, plainBytes: plainBytes, digest: try reader.digest())
    }
    guard [0, ObjectCipher.saltBytes].contains(salt.count), !blocks.isEmpty, end == object.bytes,
      plainTotal <= RepositoryLimits.objectBytes
    else { throw reader.malformed("the blocks of \(object.name) do not fit it") }
  }
}

/// Compresses, encrypts and hashes the objects that a manifest refers to, and reverses that. Calls take CPU time.
package struct ObjectCodec: Sendable {
  /// How much time a writer spends on small blocks.
  package enum Effort: Sendable {
    /// For the rest of a large backup, whose time matters more than its size.
    case bulk
    case usual
    /// For a release, which is written once and fetched by every machine.
    case release

    fileprivate func compress(_ block: [UInt8]) throws(CodecError) -> [UInt8] {
      let frame = try BlockCodec.compress(block, level: self == .usual ? 3 : 1)
      // Level 9 takes seven times as long, and gains nothing on weights or on compressed files.
      guard self == .release, frame.count < block.count / 4 * 3 else { return frame }
      let thorough = try BlockCodec.compress(block, level: 9)
      return thorough.count < frame.count ? thorough : frame
    }
  }

  let repository: RepositoryID
  let encryption: EncryptionKey?

  package init(repository: RepositoryID, encryption: EncryptionKey?) {
    (self.repository, self.encryption) = (repository, encryption)
  }

  private func cipher(salt: [UInt8], _ kind: ObjectKind) -> ObjectCipher? {
    encryption.map { ObjectCipher($0, salt: salt, kind: kind, repository: repository) }
  }

  private func freshSalt() -> [UInt8] { encryption == nil ? [] : randomBytes(ObjectCipher.saltBytes) }

  package func pack(_ plain: [[UInt8]], as kind: ObjectKind, generation: UInt64, effort: Effort = .usual)
    throws(CodecError)
    -> (pack: Pack, stored: [UInt8])
  {
    let salt = randomBytes(ObjectCipher.saltBytes)
    let cipher = cipher(salt: salt, kind)
    var (stored, blocks) = (salt, [Pack.Block]())
    stored.reserveCapacity(plain.reduce(salt.count) { $0 + $1.count + 80 })
    for (number, block) in plain.enumerated() {
      let frame = try effort.compress(block)
      let bytes = cipher?.seal(frame[...], block: number, isLast: number == plain.count - 1) ?? frame
      let range = stored.count..<stored.count + bytes.count
      blocks.append(Pack.Block(range: range, plainBytes: block.count, digest: SHA256.digest(bytes)))
      stored += bytes
    }
    let object = ObjectReference(naming: stored, generation: generation)
    return (Pack(object: object, salt: salt, blocks: blocks), stored)
  }

  /// Checks the stored bytes of one block, and only then decodes them.
  func block(_ number: Int, of pack: Pack, as kind: ObjectKind, stored: ArraySlice<UInt8>)
    throws(RepositoryError)
    -> [UInt8]
  {
    let block = pack.blocks[number]
    guard stored.withUnsafeBytes({ SHA256.digest($0.bytes) }) == block.digest else {
      throw pack.object.damage("fails the SHA-256 of block \(number)")
    }
    var frame = stored
    if encryption != nil {
      guard !pack.salt.isEmpty,
        let plain = cipher(salt: pack.salt, kind)?.open(
          stored, block: number, isLast: number == pack.blocks.count - 1)
      else { throw pack.object.damage("cannot be decrypted at block \(number)") }
      frame = plain[...]
    }
    do {
      return try frame.withUnsafeBytes { try BlockCodec.decompress($0, plainBytes: block.plainBytes) }
    } catch {
      throw pack.object.damage("cannot be decompressed at block \(number)")
    }
  }

  /// Splits a patch or a table into objects that are read whole: `[salt 32] | bytes`.
  func parts(of plain: [UInt8], as kind: ObjectKind, generation: UInt64)
    -> some Sequence<(object: ObjectReference, stored: [UInt8])>
  {
    stride(from: 0, to: plain.count, by: RepositoryLimits.partBytes).lazy.map { start in
      let (part, salt) = (plain[start...].prefix(RepositoryLimits.partBytes), freshSalt())
      let stored = cipher(salt: salt, kind).map { salt + $0.seal(part) } ?? Array(part)
      return (ObjectReference(naming: stored, generation: generation), stored)
    }
  }

  /// - Parameter stored: has passed `object.check`.
  func part(_ object: ObjectReference, as kind: ObjectKind, stored: [UInt8]) throws(RepositoryError)
    -> [UInt8]
  {
    guard encryption != nil else { return stored }
    let salt = Array(stored.prefix(ObjectCipher.saltBytes))
    guard stored.count > salt.count, let plain = cipher(salt: salt, kind)?.open(stored.dropFirst(salt.count))
    else {
      throw object.damage("cannot be decrypted")
    }
    return plain
  }
}
