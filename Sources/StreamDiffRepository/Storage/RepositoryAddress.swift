import StreamDiffCore
package import StreamDiffFiles

/// Where a repository is: `s3://BUCKET/PREFIX`, an HTTP or HTTPS URL, or a directory. An address holds no credentials.
package struct RepositoryAddress: Hashable, Sendable, CustomStringConvertible {
  package enum Location: Hashable, Sendable {
    /// A path in the form of `PathText`.
    case directory(String)
    /// The prefix is literal text, as in the AWS tools, without a slash at either end. It may be empty.
    case s3(bucket: String, prefix: String)
    /// A percent-encoded URL without a final slash.
    case web(String)
  }

  package let location: Location

  package init(_ text: String) throws(ClientFailure) {
    guard !text.isEmpty else { throw Self.invalid("is empty") }
    let bytes = Array(text.utf8)
    let scheme = bytes.prefix { $0.isAlphanumeric || $0 == UInt8(ascii: "+") }
    let name = String(decoding: scheme, as: UTF8.self).lowercased()
    guard bytes[scheme.endIndex...].starts(with: "://".utf8) else {
      if ["s3", "http", "https"].contains(name), bytes[scheme.endIndex...].starts(with: ":".utf8) {
        throw Self.invalid("needs two slashes after '\(name):'")
      }
      guard !Self.startsWithHostAndPort(bytes) else {
        throw ClientFailure(
          .refused,
          "the repository address starts with HOST:PORT. For an S3 server, set AWS_ENDPOINT_URL=http(s)://HOST:PORT and "
            + "use s3://BUCKET/PREFIX; for a web server, start with http(s)://; for a directory, start with ./"
        )
      }
      location = .directory(Self.trimmed(bytes[...], keepingRoot: true))
      return
    }
    let rest = bytes[(scheme.endIndex + 3)...]
    let authority = rest.prefix { $0 != UInt8(ascii: "/") }
    let path = rest[authority.endIndex...]
    switch name {
    case "s3": location = try Self.bucket(authority, path)
    case "http", "https": location = .web(try Self.url(scheme: name, authority, path))
    case "file":
      guard authority.isEmpty || authority.elementsEqual("localhost".utf8), !path.isEmpty,
        let decoded = bytesOfPercentEncoding(path), !decoded.contains(0)
      else { throw Self.invalid("is not of the form file:///ABSOLUTE/PATH") }
      location = .directory(Self.trimmed(Array(PathText.string(decoded).utf8)[...], keepingRoot: true))
    default: throw Self.invalid("has the unknown scheme '\(name)'")
    }
  }

  /// Whether the repository is read from a web server, which can neither list nor write.
  package var isWeb: Bool {
    if case .web = location { true } else { false }
  }

  package var isDirectory: Bool {
    if case .directory = location { true } else { false }
  }

  package var description: String {
    switch location {
    case .directory(let path): printable(PathText.bytes(path))
    case .s3(let bucket, let prefix): "s3://\(bucket)" + (prefix.isEmpty ? "" : "/" + printable(prefix.utf8))
    case .web(let url): url
    }
  }

  /// The printable address of one object.
  package func describe(_ name: String) -> String { "\(self)/\(printable(name.utf8))" }

  /// A number below 60 is rather the end of a time in a directory's name than a port.
  private static func startsWithHostAndPort(_ bytes: [UInt8]) -> Bool {
    let first = bytes.prefix { $0 != UInt8(ascii: "/") }
    guard let colon = first.lastIndex(of: UInt8(ascii: ":")), colon > 0,
      let port = UInt16(String(decoding: first[(colon + 1)...], as: UTF8.self))
    else { return false }
    return port >= 60
  }

  /// Checks the scheme, host and path of an HTTP URL, and joins them.
  private static func url(
    scheme: String, _ authority: ArraySlice<UInt8>, _ path: ArraySlice<UInt8>
  ) throws(ClientFailure) -> String {
    guard !authority.contains(UInt8(ascii: "@")) else {
      throw invalid("contains a user name or password, which is not supported")
    }
    guard !(authority + path).contains(where: "?#".utf8.contains) else {
      throw invalid("contains a query or a fragment, which is not supported")
    }
    let host = authority.reversed().drop { $0 != UInt8(ascii: ":") }
    let hasPort = !host.isEmpty && authority.last != UInt8(ascii: "]")
    guard !authority.isEmpty, authority.allSatisfy({ $0.isAlphanumeric || "-._:[]".utf8.contains($0) }),
      !hasPort
        || host.count > 1 && UInt16(String(decoding: authority.dropFirst(host.count), as: UTF8.self)) != nil
    else { throw invalid("has no valid host and port") }
    let encoded = PercentEncoding.encode(trimmed(path), keeping: "/%!$&'()*+,;=:@")
    return "\(scheme)://\(String(decoding: authority, as: UTF8.self))\(encoded)"
  }

  private static func bucket(
    _ authority: ArraySlice<UInt8>, _ path: ArraySlice<UInt8>
  ) throws(ClientFailure) -> Location {
    guard !authority.contains(where: "@:".utf8.contains) else {
      throw ClientFailure(
        .refused,
        "an S3 address is s3://BUCKET/PREFIX; put the server in AWS_ENDPOINT_URL, and credentials in "
          + "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
    }
    guard authority.first?.isAlphanumeric == true, authority.count <= 255,
      authority.allSatisfy({ $0.isAlphanumeric || "-._".utf8.contains($0) })
    else { throw invalid("has no valid bucket name") }
    let prefix = trimmed(path.dropFirst())
    guard prefix.isEmpty || ObjectName.isValid(prefix) && printable(PathText.bytes(prefix)) == prefix else {
      throw invalid("has a prefix that is too long, is not printable, or contains '//', '/./' or '/../'")
    }
    return .s3(bucket: String(decoding: authority, as: UTF8.self), prefix: prefix)
  }

  /// Removes final slashes.
  private static func trimmed(_ path: ArraySlice<UInt8>, keepingRoot: Bool = false) -> String {
    var path = path
    while path.last == UInt8(ascii: "/"), path.count > (keepingRoot ? 1 : 0) { path.removeLast() }
    return String(decoding: path, as: UTF8.self)
  }

  /// The message omits the address, which may hold a secret.
  private static func invalid(_ problem: String) -> ClientFailure {
    ClientFailure(
      .refused, "the repository address \(problem); use s3://BUCKET/PREFIX, https://HOST/PATH or a directory")
  }
}
