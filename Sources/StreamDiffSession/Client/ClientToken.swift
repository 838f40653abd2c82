public import StreamDiffCore
import StreamDiffTransport

/// A token from `streamdiff init` or `invite`, with the addresses of a group and the credentials for it.
/// Neither its description nor an error shows the secret.
public struct ClientToken: Sendable, CustomStringConvertible, CustomReflectable {
  fileprivate let loaded: LoadedToken

  /// Finds the token in a text, which may be wrapped or quoted.
  /// - Throws: `.refused` if the token is missing, incomplete, damaged or expired.
  public init(_ text: String) throws(ClientFailure) {
    do {
      loaded = try LoadedToken(in: Array(text.utf8), from: "the given text")
      _ = try loaded.validCertificate()
    } catch {
      throw ClientFailure(error)
    }
  }

  /// Reads the token from a regular file. A running client takes a new token from that file.
  /// - Throws: `.refused` if the file cannot be read, or has no valid token.
  public init(file path: String) throws(ClientFailure) {
    guard !AccessToken.appears(in: Array(path.utf8)) else {
      throw ClientFailure(
        .refused, "the path of the token's file is itself a token: pass it to ClientToken(_:)")
    }
    do {
      loaded = try LoadedToken(file: path)
      _ = try loaded.validCertificate()
    } catch {
      throw ClientFailure(error)
    }
  }

  public var description: String { loaded.value.description }
  public var customMirror: Mirror { Mirror(self, children: []) }
}

extension StreamDiffClient {
  /// Connects to the first of a token's addresses that can be reached. The client saves the addresses of the other members
  /// where the commands do, and falls back to them.
  ///
  /// - Parameters:
  ///   - zone: the client's zone. Linearizable reads and pulls prefer healthy members in it.
  ///   - onWarning: is told if the token expires soon, or if a fallback address cannot be saved or used.
  public static func connect(
    token: ClientToken, zone: ZoneName? = nil, onWarning: @escaping @Sendable (String) -> Void = { _ in }
  ) async throws(ClientFailure) -> StreamDiffClient {
    let loaded = token.loaded
    if let warning = loaded.expiryWarning { onWarning(warning) }
    let servers: [ServerAddress]
    do { servers = try loaded.addresses() } catch { throw ClientFailure(error) }
    let dialer = try Dialer(allowsCleartext: false, files: loaded.files)
    dialer.memory?.warn(by: onWarning)
    let addressBook = await FileThreads.run { AddressBook(for: loaded, warn: onWarning) }
    let client = try StreamDiffClient(
      servers, addressBook: addressBook, dialer: dialer, readsLocally: false, zone: zone, notify: { _ in })
    return try await client.opened(awaitingAcceptance: true)
  }

  /// Connects with a token, runs `body`, and closes the client, also if `body` throws.
  public nonisolated(nonsending) static func withClient<Value>(
    token: ClientToken, onWarning: @escaping @Sendable (String) -> Void = { _ in },
    _ body: nonisolated(nonsending) (StreamDiffClient) async throws -> Value
  ) async throws -> Value {
    try await connect(token: token, onWarning: onWarning).closing(addsHint: false, after: body)
  }
}

extension LoadedToken {
  /// `nil` unless the token is valid, and expires soon.
  package var expiryWarning: String? {
    guard let certificate = try? validCertificate(), certificate.lifetime.isEnding else { return nil }
    return "the token from \(place) expires at \(certificate.expiry): "
      + "get a new one from `streamdiff invite` on the server"
  }
}
