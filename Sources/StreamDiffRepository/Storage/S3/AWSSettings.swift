import StreamDiffCore
import StreamDiffSync

package struct AWSCredentials: Equatable, CustomStringConvertible {
  package let accessKey: String
  let secretKey: String
  let sessionToken: String?

  package init(accessKey: String, secretKey: String, sessionToken: String?) {
    (self.accessKey, self.secretKey, self.sessionToken) = (accessKey, secretKey, sessionToken)
  }

  /// Keeps the secrets out of messages.
  package var description: String { "AWS credentials" }
}

/// The settings that the AWS tools read: variables first, then the profile in the shared files. No other source of
/// credentials is asked, in particular not the instance metadata service.
package struct AWSSettings: Equatable {
  /// Settings of a profile whose credentials come from another service or program.
  private static let indirectSources = [
    "role_arn", "credential_process", "sso_session", "sso_start_url", "login_session",
  ]

  /// `nil` for anonymous requests.
  package let credentials: AWSCredentials?
  package let region: String
  /// `nil` for AWS itself.
  package let endpoint: String?
  package let certificateFile: String?

  package init(_ environment: StorageEnvironment) throws {
    let fromVariables = try Self.credentials(in: "the environment") { environment[$0.uppercased()] }
    let named = environment["AWS_PROFILE"] ?? environment["AWS_DEFAULT_PROFILE"]
    let name = named ?? "default"
    // A service with keys in its variables may be barred from the home directory that it inherited.
    let isOptional = fromVariables != nil && named == nil
    let config = try Self.file("config", variable: "AWS_CONFIG_FILE", isOptional: isOptional, environment)
    let shared = try Self.file(
      "credentials", variable: "AWS_SHARED_CREDENTIALS_FILE", isOptional: isOptional, environment)
    let configured = config["profile \(name)"] ?? config[name]
    let secrets = shared[name] ?? shared["profile \(name)"]
    let shown = "the AWS profile '\(printable(name.utf8))'"
    guard named == nil || configured != nil || secrets != nil else {
      throw ClientFailure(
        .refused, "\(shown) is in neither the credentials file nor the config file; check AWS_PROFILE")
    }
    let profile = (configured ?? [:]).merging(secrets ?? [:]) { $1 }

    // The keys of one file are never combined with the token of the other.
    credentials =
      try fromVariables ?? Self.credentials(in: shown) { secrets?[$0] }
      ?? Self.credentials(in: shown) { configured?[$0] }
    if fromVariables == nil, credentials == nil || profile["role_arn"] != nil,
      let source = Self.indirectSources.first(where: { profile[$0] != nil })
    {
      throw ClientFailure(
        .refused,
        "\(shown) uses \(source), which is not supported; "
          + "set the variables that `aws configure export-credentials --format env` prints")
    }

    region =
      environment["AWS_REGION"] ?? environment["AWS_DEFAULT_REGION"] ?? profile["region"] ?? "us-east-1"
    guard Self.isRegion(region) else {
      throw ClientFailure(
        .refused, "'\(printable(region.utf8))' is not a region; set AWS_REGION to one like eu-west-1")
    }
    let services = profile["services"].flatMap { config["services \($0)"] }
    let endpoints = [
      environment["AWS_ENDPOINT_URL_S3"], environment["AWS_ENDPOINT_URL"], services?["s3.endpoint_url"],
      profile["s3.endpoint_url"], profile["endpoint_url"],
    ]
    let ignoresEndpoints =
      environment["AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"] ?? profile["ignore_configured_endpoint_urls"]
    endpoint =
      ignoresEndpoints?.lowercased() == "true"
      ? nil : try endpoints.compactMap(\.self).first.map(Self.endpoint)
    certificateFile = (environment["AWS_CA_BUNDLE"] ?? profile["ca_bundle"]).map {
      Self.expanded($0, environment)
    }
  }

  /// A region becomes part of a host name and of the signature's scope.
  static func isRegion(_ text: String) -> Bool {
    (1...64).contains(text.utf8.count)
      && text.utf8.allSatisfy { $0.isASCIIAlphanumeric || "-_".utf8.contains($0) }
  }

  private static func credentials(in source: String, _ value: (String) -> String?) throws -> AWSCredentials? {
    let token = value("aws_session_token") ?? value("aws_security_token")
    switch (value("aws_access_key_id"), value("aws_secret_access_key")) {
    case (nil, nil): return nil
    case (nil, _): throw ClientFailure(.refused, "\(source) has a secret key but no AWS_ACCESS_KEY_ID")
    case (_, nil): throw ClientFailure(.refused, "\(source) has an access key but no AWS_SECRET_ACCESS_KEY")
    case (let key?, let secret?):
      guard key.isVisibleASCII, token?.isVisibleASCII != false else {
        throw ClientFailure(
          .refused,
          "the access key or the session token in \(source) contains a space or a character that is not ASCII"
        )
      }
      return AWSCredentials(accessKey: key, secretKey: secret, sessionToken: token)
    }
  }

  private static func file(
    _ name: String, variable: String, isOptional: Bool, _ environment: StorageEnvironment
  ) throws -> [String: [String: String]] {
    let named = environment[variable].map { expanded($0, environment) }
    guard let path = named ?? environment.home.map({ "\($0)/.aws/\(name)" }) else { return [:] }
    let content = isOptional && named == nil ? try? environment.file(path) : try environment.file(path)
    return content.map { ProfileFile($0).sections } ?? [:]
  }

  private static func expanded(_ path: String, _ environment: StorageEnvironment) -> String {
    guard path.hasPrefix("~/"), let home = environment.home else { return path }
    return home + path.dropFirst()
  }

  private static func endpoint(_ text: String) throws -> String {
    guard case .web(let url)? = try? RepositoryAddress(text).location else {
      throw ClientFailure(
        .refused,
        "the S3 endpoint (AWS_ENDPOINT_URL) must be like https://HOST:PORT, without a password or a query")
    }
    return url
  }
}
