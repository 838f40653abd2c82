import CEVP
import StreamDiffCore

/// The secret half of an Ed25519 key (RFC 8032). Printing it shows only the public half.
package struct SigningKey: Hashable, Sendable, CustomStringConvertible {
  static let signatureBytes = 64

  private let seed: [UInt8]
  package let verifyingKey: VerifyingKey

  package static func generate() -> SigningKey { SigningKey(seed: randomBytes(VerifyingKey.byteCount)) }

  private init(seed: [UInt8]) {
    self.seed = seed
    verifyingKey = VerifyingKey(raw: Ed25519(secret: seed).raw(EVP_PKEY_get_raw_public_key))
  }

  /// - Returns: `nil` unless the text holds an Ed25519 key in PKCS #8 without a passphrase.
  package init?(pem: [UInt8]) {
    guard let key = Ed25519(pem: pem, PEM_read_bio_PrivateKey) else { return nil }
    self.init(seed: key.raw(EVP_PKEY_get_raw_private_key))
  }

  package var pem: [UInt8] {
    Ed25519(secret: seed).pem { PEM_write_bio_PrivateKey($0, $1, nil, nil, 0, nil, nil) }
  }

  package var description: String { "the signing key of \(verifyingKey)" }

  /// What a `SecretSearch` looks for: the key, and its digits in a PEM file, which Kubernetes encodes once more.
  var marks: [[UInt8]] {
    // PKCS #8 puts 16 bytes before the key, so a group of Base64 begins at its third byte.
    [seed, Array(Base64.encode(Array(seed.dropFirst(2))).utf8)]
  }

  func signature(of message: [UInt8]) -> [UInt8] {
    let key = Ed25519(secret: seed)
    let context = EVP_MD_CTX_new()
    defer { EVP_MD_CTX_free(context) }
    var (signature, length) = ([UInt8](repeating: 0, count: Self.signatureBytes), Self.signatureBytes)
    require(EVP_DigestSignInit(context, nil, nil, nil, key.pointer), "begin a signature")
    require(EVP_DigestSign(context, &signature, &length, message, message.count), "sign")
    return signature
  }
}

/// The public half of an Ed25519 key.
package struct VerifyingKey: Hashable, Sendable, CustomStringConvertible {
  static let byteCount = 32
  static let textPrefix = "ed25519:"

  let raw: [UInt8]

  init(raw: [UInt8]) {
    precondition(raw.count == Self.byteCount, "an Ed25519 key has 32 bytes, not \(raw.count)")
    self.raw = raw
  }

  /// - Parameter text: a `description`, or a PEM file with a public key.
  package init?(text: [UInt8]) {
    if let raw = keyBytes(in: text, after: Self.textPrefix) {
      self.init(raw: raw)
    } else if let key = Ed25519(pem: text, PEM_read_bio_PUBKEY) {
      self.init(raw: key.raw(EVP_PKEY_get_raw_public_key))
    } else {
      return nil
    }
  }

  package var description: String { Self.textPrefix + Base64.encode(raw) }

  package var pem: [UInt8] { Ed25519(public: raw).pem(PEM_write_bio_PUBKEY) }

  func accepts(_ signature: [UInt8], of message: [UInt8]) -> Bool {
    let key = Ed25519(public: raw)
    let context = EVP_MD_CTX_new()
    defer { EVP_MD_CTX_free(context) }
    defer { ERR_clear_error() }
    return EVP_DigestVerifyInit(context, nil, nil, nil, key.pointer) == 1
      && EVP_DigestVerify(context, signature, signature.count, message, message.count) == 1
  }
}

/// Owns one of libcrypto's keys.
private struct Ed25519: ~Copyable {
  typealias PEMReader = (
    OpaquePointer?, UnsafeMutablePointer<OpaquePointer?>?,
    (@convention(c) (UnsafeMutablePointer<CChar>?, Int32, Int32, UnsafeMutableRawPointer?) -> Int32)?,
    UnsafeMutableRawPointer?
  ) -> OpaquePointer?

  let pointer: OpaquePointer

  private init(owning pointer: OpaquePointer?) {
    guard let pointer else { preconditionFailure("libcrypto cannot make an Ed25519 key") }
    self.pointer = pointer
  }

  init(secret: [UInt8]) {
    self.init(owning: EVP_PKEY_new_raw_private_key(EVP_PKEY_ED25519, nil, secret, secret.count))
  }

  init(public raw: [UInt8]) {
    self.init(owning: EVP_PKEY_new_raw_public_key(EVP_PKEY_ED25519, nil, raw, raw.count))
  }

  init?(pem: [UInt8], _ read: PEMReader) {
    defer { ERR_clear_error() }
    let pointer = pem.withUnsafeBytes { text in
      let input = BIO_new_mem_buf(text.baseAddress, Int32(clamping: text.count))
      defer { BIO_free(input) }
      // Without a callback, libcrypto would ask for a passphrase on the terminal.
      return input.flatMap { read($0, nil, { _, _, _, _ in -1 }, nil) }
    }
    guard let pointer, EVP_PKEY_is_a(pointer, "ED25519") == 1 else {
      EVP_PKEY_free(pointer)
      return nil
    }
    self.init(owning: pointer)
  }

  deinit { EVP_PKEY_free(pointer) }

  func raw(_ get: (OpaquePointer?, UnsafeMutablePointer<UInt8>?, UnsafeMutablePointer<Int>?) -> Int32)
    -> [UInt8]
  {
    var (bytes, length) = ([UInt8](repeating: 0, count: VerifyingKey.byteCount), VerifyingKey.byteCount)
    require(get(pointer, &bytes, &length), "export a key")
    return bytes
  }

  func pem(_ write: (OpaquePointer?, OpaquePointer?) -> Int32) -> [UInt8] {
    let output = BIO_new(BIO_s_mem())
    defer { BIO_free(output) }
    require(write(output, pointer), "encode a key")
    var text = [UInt8](repeating: 0, count: BIO_ctrl_pending(output))
    let count = Int32(text.count)
    require(BIO_read(output, &text, count) == count ? 1 : 0, "encode a key")
    return text
  }
}

/// Checks a call to libcrypto that fails only without memory or in a broken installation.
func require(_ result: Int32, _ action: StaticString) {
  precondition(result == 1, "libcrypto cannot \(action)")
}

package func randomBytes(_ count: Int) -> [UInt8] {
  var bytes = [UInt8](repeating: 0, count: count)
  require(RAND_bytes(&bytes, Int32(count)), "draw random bytes")
  return bytes
}

/// Reads `PREFIX BASE64` with 32 bytes, ignoring white space.
func keyBytes(in text: [UInt8], after prefix: String) -> [UInt8]? {
  var bytes = text.filter { !" \t\r\n".utf8.contains($0) }
  guard bytes.starts(with: prefix.utf8) else { return nil }
  bytes.removeFirst(prefix.utf8.count)
  return Base64.decode(&bytes) && bytes.count == 32 ? bytes : nil
}
