import CEVP
import StreamDiffCore

/// The secret from which the key of each encrypted object is derived. Printing it shows nothing of it.
package struct EncryptionKey: Hashable, Sendable, CustomStringConvertible {
  static let textPrefix = "streamdiff-encryption-key-1:"

  private let secret: [UInt8]

  private init(secret: [UInt8]) { self.secret = secret }

  package static func generate() -> EncryptionKey { EncryptionKey(secret: randomBytes(32)) }

  /// - Parameter text: what `fileText` returned.
  package init?(text: [UInt8]) {
    guard let secret = keyBytes(in: text, after: Self.textPrefix) else { return nil }
    self.secret = secret
  }

  package var fileText: [UInt8] { Array("\(Self.textPrefix)\(Base64.encode(secret))\n".utf8) }

  package var description: String { "an encryption key" }

  /// What a `SecretSearch` looks for: the key, and its digits in the key's file.
  var marks: [[UInt8]] { [secret, Array(Base64.encode(secret).utf8)] }

  /// Tells keys apart without revealing them.
  var fingerprint: [UInt8] { derived(salt: [0], info: Array("streamdiff repository 1 fingerprint".utf8)) }

  /// HKDF with SHA-256 (RFC 5869).
  fileprivate func derived(salt: [UInt8], info: [UInt8]) -> [UInt8] {
    let context = EVP_PKEY_CTX_new_id(EVP_PKEY_HKDF, nil)
    defer { EVP_PKEY_CTX_free(context) }
    var (key, length) = ([UInt8](repeating: 0, count: 32), 32)
    require(EVP_PKEY_derive_init(context), "begin HKDF")
    require(EVP_PKEY_CTX_set_hkdf_md(context, EVP_sha256()), "set HKDF's hash")
    require(EVP_PKEY_CTX_set1_hkdf_salt(context, salt, Int32(salt.count)), "set HKDF's salt")
    require(EVP_PKEY_CTX_set1_hkdf_key(context, secret, Int32(secret.count)), "set HKDF's key")
    require(EVP_PKEY_CTX_add1_hkdf_info(context, info, Int32(info.count)), "set HKDF's info")
    require(EVP_PKEY_derive(context, &key, &length), "derive a key")
    return key
  }
}

/// What an object holds. Signatures and derived keys include the name, so that no object passes for one of another kind.
package enum ObjectKind: String, Sendable {
  case head, manifest, ledger, table, index, values, patch

  var context: [UInt8] { Array("streamdiff repository 1 \(rawValue)".utf8) + [0] }
}

/// AES-256-GCM under the key of one object. The nonce is the block's number and whether it is the last one, so blocks can
/// be neither reordered nor cut off (the STREAM construction of Hoang, Reyhanitabar, Rogaway and Vizár, 2015).
package struct ObjectCipher {
  static let saltBytes = 32
  static let tagBytes = 16

  private let key: [UInt8]

  /// - Parameter salt: random, and drawn for this object alone.
  package init(_ master: EncryptionKey, salt: [UInt8], kind: ObjectKind, repository: RepositoryID) {
    key = master.derived(salt: salt, info: kind.context + repository.bytes)
  }

  /// - Returns: the ciphertext, then the tag.
  package func seal(_ plain: ArraySlice<UInt8>, block: Int = 0, isLast: Bool = true, associated: [UInt8] = [])
    -> [UInt8]
  {
    let context = begin(block: block, isLast: isLast, associated: associated, encrypts: true)
    defer { EVP_CIPHER_CTX_free(context) }
    var sealed = Self.transform(plain, context, spare: Self.tagBytes)
    var (tag, length) = ([UInt8](repeating: 0, count: Self.tagBytes), Int32(0))
    require(EVP_CipherFinal_ex(context, &tag, &length), "finish encrypting")
    require(EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_GET_TAG, Int32(Self.tagBytes), &tag), "get a tag")
    sealed += tag
    return sealed
  }

  /// - Returns: `nil` unless `seal` returned these bytes under the same key and arguments.
  package func open(
    _ sealed: ArraySlice<UInt8>, block: Int = 0, isLast: Bool = true, associated: [UInt8] = []
  )
    -> [UInt8]?
  {
    guard sealed.count >= Self.tagBytes else { return nil }
    let context = begin(block: block, isLast: isLast, associated: associated, encrypts: false)
    defer { EVP_CIPHER_CTX_free(context) }
    let plain = Self.transform(sealed.dropLast(Self.tagBytes), context, spare: 0)
    var (tag, length) = (Array(sealed.suffix(Self.tagBytes)), Int32(0))
    require(EVP_CIPHER_CTX_ctrl(context, EVP_CTRL_AEAD_SET_TAG, Int32(Self.tagBytes), &tag), "set a tag")
    defer { ERR_clear_error() }
    return EVP_CipherFinal_ex(context, &tag, &length) == 1 ? plain : nil
  }

  private func begin(block: Int, isLast: Bool, associated: [UInt8], encrypts: Bool) -> OpaquePointer? {
    let nonce = [UInt8](littleEndian: UInt64(block)) + [UInt8](littleEndian: UInt32(isLast ? 1 : 0))
    let context = EVP_CIPHER_CTX_new()
    require(EVP_CipherInit_ex(context, EVP_aes_256_gcm(), nil, key, nonce, encrypts ? 1 : 0), "begin AES-GCM")
    var length: Int32 = 0
    if !associated.isEmpty {
      require(EVP_CipherUpdate(context, nil, &length, associated, Int32(associated.count)), "authenticate")
    }
    return context
  }

  private static func transform(_ input: ArraySlice<UInt8>, _ context: OpaquePointer?, spare: Int) -> [UInt8]
  {
    guard !input.isEmpty else { return [] }
    return [UInt8](unsafeUninitializedCapacity: input.count + spare) { output, count in
      var length: Int32 = 0
      let result = input.withUnsafeBufferPointer {
        EVP_CipherUpdate(context, output.baseAddress, &length, $0.baseAddress, Int32($0.count))
      }
      require(result, "run AES-GCM")
      count = Int(length)
    }
  }
}
