import StreamDiffCore

/// The keys that the user gave. They decide whether a repository must be signed or encrypted; the storage never does.
package struct RepositoryKeys: Hashable, Sendable {
  package var signing: SigningKey?
  package var trusted: VerifyingKey?
  /// The keys that may replace `trusted`, in that order.
  package var spares: [VerifyingKey] = []
  package var encryption: EncryptionKey?

  package init(signing: SigningKey? = nil, trusted: VerifyingKey? = nil, encryption: EncryptionKey? = nil) {
    (self.signing, self.trusted, self.encryption) = (signing, trusted, encryption)
  }

  /// The first key whose signature a head may have.
  package var signer: VerifyingKey? { trusted ?? signing?.verifyingKey }

  /// All those keys. A reader that has seen a head of one of them accepts no earlier one again.
  package var signers: [VerifyingKey] { signer.map { [$0] + spares } ?? [] }

  /// Whether both keys are trusted, and `later` comes after `earlier`.
  func replaces(_ earlier: VerifyingKey?, by later: VerifyingKey?) -> Bool {
    guard let earlier, let later else { return false }
    return signers.drop { $0 != earlier }.dropFirst().contains(later)
  }

  /// Whether these keys detect a head that the storage has made up.
  package var authenticates: Bool { signer != nil || encryption != nil }
}

/// The signed and encrypted wrapping of a head, a manifest or the ledger.
///
///     magic 4 | format u8 | flags u8 (1: signed, 2: encrypted) | repository id 16 | [public key 32] | [salt 32]
///       | body | [signature 64] | SHA-256 of all before
///
/// Later formats keep the signature and the checksum in place, so that a forged format number counts as a forgery.
package struct Envelope: Sendable {
  private static let format: UInt8 = 1
  private static let signed: UInt8 = 1
  private static let encrypted: UInt8 = 2

  package let id: RepositoryID
  /// The key that has signed it. It is the user's, unless the user gave none.
  package let signer: VerifyingKey?
  package let body: [UInt8]

  static func magic(of kind: ObjectKind) -> [UInt8] { Array(names(of: kind).magic.utf8) }

  private static func names(of kind: ObjectKind) -> (magic: String, subject: String, short: StaticString) {
    switch kind {
    case .head: ("SDRH", "the repository's head", "the head")
    case .ledger: ("SDRL", "the repository's ledger", "the ledger")
    default: ("SDRM", "a manifest of the repository", "a manifest")
    }
  }

  /// What an envelope says about its origin, which nothing has authenticated.
  /// - Returns: `nil` if it fails its checksum.
  static func claims(of stored: [UInt8]) -> (id: RepositoryID, signer: VerifyingKey?)? {
    let content = Array(stored.dropLast(Digest.byteCount))
    var reader = FieldReader(content[...], of: "an envelope")
    guard SHA256.digest(content).bytes == stored.suffix(Digest.byteCount),
      let flags = try? reader.raw(6).last, let id: RepositoryID = try? reader.id()
    else { return nil }
    guard flags & signed != 0, let key = try? reader.raw(VerifyingKey.byteCount) else { return (id, nil) }
    return (id, VerifyingKey(raw: Array(key)))
  }

  package static func seal(_ body: [UInt8], as kind: ObjectKind, id: RepositoryID, keys: RepositoryKeys)
    -> [UInt8]
  {
    let flags = (keys.signing == nil ? 0 : signed) | (keys.encryption == nil ? 0 : encrypted)
    var bytes = magic(of: kind) + [format, flags] + id.bytes
    bytes += keys.signing?.verifyingKey.raw ?? []
    if let key = keys.encryption {
      let salt = randomBytes(ObjectCipher.saltBytes)
      bytes += salt
      let sealed = ObjectCipher(key, salt: salt, kind: kind, repository: id).seal(
        body[...], associated: bytes)
      bytes += sealed
    } else {
      bytes += body
    }
    if let signature = keys.signing?.signature(of: kind.context + bytes) { bytes += signature }
    SHA256.digest(bytes).append(to: &bytes)
    return bytes
  }

  /// Checks the checksum, the signature and the encryption, in this order.
  package init(opening stored: [UInt8], as kind: ObjectKind, keys: RepositoryKeys) throws(RepositoryError) {
    let subject = Self.names(of: kind).subject
    let content = Array(stored.dropLast(Digest.byteCount))
    guard SHA256.digest(content).bytes == stored.suffix(Digest.byteCount) else {
      throw RepositoryError(
        .damaged,
        "\(subject) fails its checksum: it is damaged, or this is no repository"
          + (kind == .head ? "; `streamdiff repo rebuild` replaces a damaged head" : ""))
    }
    let unsigned = content.dropLast(SigningKey.signatureBytes)
    func isSigned(by key: VerifyingKey) -> Bool {
      key.accepts(content.suffix(SigningKey.signatureBytes), of: kind.context + unsigned)
    }
    let proven = keys.signers.first(where: isSigned)
    if keys.signer != nil, proven == nil {
      let expected = keys.signers.map(\.description).joined(separator: " or ")
      let isUnsigned = content.count > 5 && content[5] & Self.signed == 0
      throw RepositoryError(
        .untrusted,
        "\(subject) is not signed\(isUnsigned ? ", but you gave the key" : " by the key that you gave,") \(expected): "
          + "check the key and the address, and whether the key was replaced; if not, the storage has been tampered with"
      )
    }

    var reader = FieldReader(content[...], of: Self.names(of: kind).short)
    guard try reader.raw(4).elementsEqual(Self.magic(of: kind)) else { throw reader.malformed("wrong magic") }
    let format = try reader.number("format")
    guard format == Self.format else {
      // Only a signature covers the number of a format that this release cannot decrypt.
      guard keys.signer != nil || keys.encryption == nil else {
        throw RepositoryError(
          .untrusted,
          "\(subject) claims format \(format), which this release cannot authenticate: the storage has been "
            + "tampered with, or a newer release wrote it and you must upgrade streamdiff")
      }
      throw RepositoryError(
        .unsupported, "\(subject) has format \(format); this release reads 1: upgrade streamdiff")
    }
    let flags = UInt8(try reader.number("set of flags", atMost: Int(Self.signed | Self.encrypted)))
    id = try reader.id()
    let signer =
      flags & Self.signed == 0 ? nil : VerifyingKey(raw: Array(try reader.raw(VerifyingKey.byteCount)))
    guard proven.map({ $0 == signer }) ?? signer.map(isSigned) ?? true else {
      throw RepositoryError(
        .untrusted, "\(subject) has an invalid signature: the storage has been tampered with")
    }
    self.signer = signer
    let salt = flags & Self.encrypted == 0 ? nil : Array(try reader.raw(ObjectCipher.saltBytes))
    let header = Array(content.dropLast(reader.rest.count))
    let payload = reader.rest.dropLast(signer == nil ? 0 : SigningKey.signatureBytes)

    switch (salt, keys.encryption) {
    case (nil, nil): body = Array(payload)
    case (_?, nil):
      throw RepositoryError(.refused, "the repository is encrypted: give its key with --encrypt-key")
    case (nil, _?):
      throw RepositoryError(
        .untrusted,
        "\(subject) is not encrypted, although --encrypt-key is given: "
          + "check the address; if the repository was created with this key, the storage has been tampered with"
      )
    case (let salt?, let key?):
      guard
        let plain = ObjectCipher(key, salt: salt, kind: kind, repository: id).open(
          payload, associated: header)
      else {
        throw RepositoryError(
          .untrusted,
          "\(subject) cannot be decrypted: check --encrypt-key; if it is right, the storage has been tampered with"
        )
      }
      body = plain
    }
  }
}
