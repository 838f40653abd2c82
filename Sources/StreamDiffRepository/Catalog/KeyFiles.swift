import Glibc
import StreamDiffCore
import StreamDiffFiles
import StreamDiffTransport

extension RepositoryKeys {
  /// Reads the keys that the options name.
  /// - Parameter trust: a file with public keys, or their text.
  package init(signKeyFile: String?, trust: String?, encryptKeyFile: String?) throws {
    let signing = try signKeyFile.map(SigningKey.init(file:))
    var listed = try trust.map(TrustedKeys.read)?[...] ?? []
    if let own = signing?.verifyingKey, !listed.isEmpty {
      guard listed.contains(own) else {
        throw RepositoryError(
          .refused,
          "--sign-key belongs to \(own), but --trust names \(TrustedKeys.text(of: Array(listed))): give only one, "
            + "or replace the key with `streamdiff repo rekey`")
      }
      // A writer must not build on what an earlier key has signed.
      listed = listed.drop { $0 != own }
    }
    self.init(
      signing: signing, trusted: listed.first, encryption: try encryptKeyFile.map(EncryptionKey.init(file:)))
    spares = Array(listed.dropFirst())
  }

  /// The keys that replace a repository's signing key.
  /// - Parameter trust: has the present key.
  package init(replacing trust: String, bySignKeyFile path: String, encryptKeyFile: String?) throws {
    try self.init(signKeyFile: nil, trust: trust, encryptKeyFile: encryptKeyFile)
    let key = try SigningKey(file: path)
    if !signers.contains(key.verifyingKey) { spares.append(key.verifyingKey) }
    signing = key
  }

  /// Refuses the text of a secret key in place of its file, before another error quotes it.
  package static func refusal(ofKeyArgument text: String) -> RepositoryError? {
    let isSecret =
      text.contains("PRIVATE KEY-----") || text.contains(EncryptionKey.textPrefix)
      || keyBytes(in: Array(text.utf8), after: "") != nil && access(PathText.cString(text), F_OK) != 0
    guard isSecret else { return nil }
    return RepositoryError(
      .refused, "a key's text is given as an argument: give the name of its file instead")
  }
}

extension SigningKey {
  package init(file path: String) throws {
    let text = try KeyFile.read(path)
    guard let key = SigningKey(pem: text) else {
      throw KeyFile.mismatch(path, text, expected: "an Ed25519 private key in PEM form, without a passphrase")
    }
    self = key
  }

  /// Creates a file that only its owner can read. Never replaces a file.
  package func write(to path: String) throws { try KeyFile.create(path, pem, mode: 0o600) }
}

extension TrustedKeys {
  /// - Parameter argument: a file, or the keys themselves.
  /// - Returns: at least one key.
  package static func read(_ argument: String) throws -> [VerifyingKey] {
    let prefix = VerifyingKey.textPrefix
    let isText = argument.hasPrefix(prefix) || argument.hasPrefix("-----BEGIN PUBLIC")
    let text = try isText ? Array(argument.utf8) : KeyFile.read(argument)
    let keys = try parse(text)
    guard keys.isEmpty else { return keys }
    guard isText else { throw KeyFile.mismatch(argument, text, expected: "an Ed25519 public key") }
    throw RepositoryError(
      .refused, "--trust is not a complete key: expected \(prefix) and 44 characters of base64")
  }
}

extension VerifyingKey {
  /// Never replaces a file.
  package func write(to path: String) throws { try KeyFile.create(path, pem, mode: 0o644) }
}

extension EncryptionKey {
  package init(file path: String) throws {
    let text = try KeyFile.read(path)
    guard let key = EncryptionKey(text: text) else {
      throw KeyFile.mismatch(path, text, expected: "an encryption key")
    }
    self = key
  }

  /// Creates a file that only its owner can read. Never replaces a file.
  package func write(to path: String) throws { try KeyFile.create(path, fileText, mode: 0o600) }
}

private enum KeyFile {
  private static let maximumBytes = 16 << 10

  /// Also reads a pipe, so that a secret need not be on a disk.
  static func read(_ path: String) throws -> [UInt8] {
    if let refusal = RepositoryKeys.refusal(ofKeyArgument: path) { throw refusal }
    let shown = printable(PathText.bytes(path))
    let descriptor = open(PathText.cString(path), O_RDONLY | O_CLOEXEC)
    guard descriptor >= 0 else { throw FileError.system("open the key file", path: shown) }
    defer { close(descriptor) }
    guard let text = readToEnd(descriptor, limit: maximumBytes) else {
      throw FileError.system("read the key file", path: shown)
    }
    if text.count <= maximumBytes { return Array(text.withoutByteOrderMark) }
    throw RepositoryError(.refused, "\(shown) is no key file: it has over \(maximumBytes) bytes")
  }

  static func mismatch(_ path: String, _ text: [UInt8], expected: String) -> RepositoryError {
    let remedy =
      if SigningKey(pem: text) != nil {
        "it is a private key, for --sign-key"
      } else if VerifyingKey(text: text) != nil {
        "it is a public key, for --trust"
      } else if EncryptionKey(text: text) != nil {
        "it is an encryption key, for --encrypt-key"
      } else {
        "`streamdiff repo keygen` makes one"
      }
    return RepositoryError(.refused, "\(printable(PathText.bytes(path))) is not \(expected): \(remedy)")
  }

  static func create(_ path: String, _ text: [UInt8], mode: mode_t) throws {
    let shown = printable(PathText.bytes(path))
    let descriptor = open(PathText.cString(path), O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, mode)
    guard descriptor >= 0 else {
      guard errno == EEXIST else { throw FileError.system("create", path: shown) }
      throw RepositoryError(.refused, "\(shown) exists, and a key is never overwritten: choose another name")
    }
    let file = OpenFile(owning: descriptor)
    defer { extendLifetime(file) }
    do {
      try text.withUnsafeBytes { try file.write($0, at: 0, path: shown) }
      guard fsync(descriptor) == 0 else { throw FileError.system("sync", path: shown) }
    } catch {
      unlink(PathText.cString(path))
      throw error
    }
    let directory = BytePath(path).parentText ?? "."
    let parent = open(PathText.cString(directory), O_RDONLY | O_DIRECTORY | O_CLOEXEC)
    guard parent >= 0 else { return }
    defer { close(parent) }
    guard fsync(parent) == 0 else { throw FileError.system("sync the directory", path: shown) }
  }
}
