import StreamDiffFiles

/// Credentials that a program or a service has issued.
package struct IssuedCredentials: Equatable, Sendable {
  /// Says what is wrong with a document, and quotes none of it.
  package struct Malformed: Error {
    package let reason: String
  }

  package let credentials: AWSCredentials
  /// Unix seconds; `nil` if the credentials do not expire.
  package let expiration: UInt64?

  package init(_ credentials: AWSCredentials, expiration: UInt64?) {
    (self.credentials, self.expiration) = (credentials, expiration)
  }

  /// Reads the output of a `credential_process`:
  ///
  ///     {"Version": 1, "AccessKeyId": "…", "SecretAccessKey": "…", "SessionToken": "…", "Expiration": "…"}
  package init(processOutput: [UInt8]) throws(Malformed) {
    guard let members = JSON.members(of: processOutput) else {
      throw Malformed(reason: "is not one JSON object")
    }
    guard members["Version"] == "1" else { throw Malformed(reason: "lacks \"Version\": 1") }
    try self.init(members)
  }

  /// Reads the response of a container's agent, which calls the session token `Token`.
  package init(containerResponse: [UInt8]) throws(Malformed) {
    guard var members = JSON.members(of: containerResponse) else {
      throw Malformed(reason: "is not one JSON object")
    }
    members["SessionToken"] = members["Token"]
    try self.init(members)
  }

  /// Reads a response to AssumeRoleWithWebIdentity.
  package init(stsResponse: [UInt8]) throws(Malformed) {
    var fields: [String: String] = [:]
    let isValid = XMLScanner.scan(stsResponse, root: "AssumeRoleWithWebIdentityResponse") { path, text in
      if path.count == 3, path[1] == "Credentials" { fields[path[2]] = text }
      return true
    }
    guard isValid else { throw Malformed(reason: "is not the XML of AssumeRoleWithWebIdentity") }
    try self.init(fields)
  }

  private init(_ fields: [String: String]) throws(Malformed) {
    func field(_ name: String) throws(Malformed) -> String? {
      let text = String(decoding: Array((fields[name] ?? "").utf8)[...].trimmingSpace, as: UTF8.self)
      guard text.utf8.allSatisfy({ (0x20...0x7e).contains($0) }) else {
        throw Malformed(reason: "has a character in \(name) that is not printable ASCII")
      }
      return text.isEmpty ? nil : text
    }
    guard let key = try field("AccessKeyId"), let secret = try field("SecretAccessKey") else {
      throw Malformed(reason: "lacks AccessKeyId or SecretAccessKey")
    }
    credentials = AWSCredentials(accessKey: key, secretKey: secret, sessionToken: try field("SessionToken"))
    let time = try field("Expiration")
    expiration = time.flatMap(Self.seconds)
    guard time == nil || expiration != nil else {
      throw Malformed(reason: "has an Expiration that is not like 2026-03-01T06:00:00Z")
    }
  }

  /// Drops a fraction of a second, and accepts the zones `+0000` and `UTC` that `date` prints.
  private static func seconds(_ text: String) -> UInt64? {
    var bytes =
      text.hasSuffix("UTC") ? Array(Array(text.utf8).dropLast(3).trimmingSpace) + "Z".utf8 : Array(text.utf8)
    if bytes.count > 10, bytes[10] == UInt8(ascii: " ") { bytes[10] = UInt8(ascii: "T") }
    if let point = bytes.firstIndex(of: UInt8(ascii: ".")) {
      bytes.removeSubrange(point...(point + bytes[(point + 1)...].prefix { 0x30...0x39 ~= $0 }.count))
    }
    if bytes.count == 24, "+-".utf8.contains(bytes[19]) { bytes.insert(UInt8(ascii: ":"), at: 22) }
    return TimeText.seconds(bytes)
  }
}
