import StreamDiffCore
import StreamDiffFiles

package struct AWSCredentials: Equatable, Sendable, CustomStringConvertible {
  package let accessKey: String
  let secretKey: String
  let sessionToken: String?

  package init(accessKey: String, secretKey: String, sessionToken: String?) {
    (self.accessKey, self.secretKey, self.sessionToken) = (accessKey, secretKey, sessionToken)
  }

  /// Keeps the secrets out of messages.
  package var description: String { "AWS credentials" }
}

/// The settings that the AWS tools read: variables first, then the profile in the shared files. They never lead to the
/// instance metadata service.
package struct AWSSettings: Equatable {
  /// What is asked for credentials if the settings hold no keys.
  package enum Issuer: Equatable, Sendable {
    case process(CredentialProcess)
    case webIdentity(WebIdentity)
    case container(ContainerCredentials)
  }

  /// Settings of a profile that name a source of credentials which is not supported.
  private static let signInSettings = ["sso_session", "sso_start_url", "login_session"]

  /// `nil` with an issuer, and for anonymous requests.
  package let credentials: AWSCredentials?
  package let issuer: Issuer?
  package let region: String
  /// `nil` for AWS itself.
  package let endpoint: String?
  package let certificateFile: String?
  /// Where botocore, and so the AWS CLI, would choose another identity.
  package private(set) var warnings: [String] = []

  package init(_ environment: StorageEnvironment) throws {
    let fromVariables = try Self.credentials(in: "the environment") { environment[$0.uppercased()] }
    let named = environment["AWS_PROFILE"] ?? environment["AWS_DEFAULT_PROFILE"]
    let name = named ?? "default"
    // A service with keys in its variables may be barred from the home directory that it inherited.
    let isOptional =
      (fromVariables != nil || environment["AWS_WEB_IDENTITY_TOKEN_FILE"] != nil
        || ContainerCredentials(environment) != nil) && named == nil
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
    let keys =
      try fromVariables ?? Self.credentials(in: shown) { secrets?[$0] }
      ?? Self.credentials(in: shown) { configured?[$0] }
    // The keys of a profile with a role are not those of the role.
    credentials = fromVariables == nil && profile["role_arn"] != nil ? nil : keys

    let region =
      environment["AWS_REGION"] ?? environment["AWS_DEFAULT_REGION"] ?? profile["region"] ?? "us-east-1"
    self.region = region
    guard Self.isRegion(region) else {
      throw ClientFailure(
        .refused, "'\(printable(region.utf8))' is not a region; set AWS_REGION to one like eu-west-1")
    }
    let services = profile["services"].flatMap { config["services \($0)"] }
    let ignoresEndpoints =
      environment["AWS_IGNORE_CONFIGURED_ENDPOINT_URLS"] ?? profile["ignore_configured_endpoint_urls"]
    func endpoint(of service: String) throws -> String? {
      guard ignoresEndpoints?.lowercased() != "true" else { return nil }
      let candidates = [
        environment["AWS_ENDPOINT_URL_\(service.uppercased())"], environment["AWS_ENDPOINT_URL"],
        services?["\(service).endpoint_url"], profile["\(service).endpoint_url"], profile["endpoint_url"],
      ]
      return try candidates.compactMap(\.self).first.map { try Self.endpoint($0, of: service.uppercased()) }
    }
    self.endpoint = try endpoint(of: "s3")
    issuer =
      credentials != nil
      ? nil
      : try Self.issuer(in: profile, shown: shown, environment) {
        try endpoint(of: "sts") ?? "https://\(Self.host(of: "sts", in: region))"
      }
    certificateFile = (environment["AWS_CA_BUNDLE"] ?? profile["ca_bundle"]).map {
      Self.expanded($0, environment)
    }
    guard fromVariables == nil else { return }
    if let other = environment["AWS_DEFAULT_PROFILE"], other != name {
      warnings.append(
        "using \(shown), but botocore would prefer AWS_DEFAULT_PROFILE: unset one of the variables")
    }
    let hasSharedKeys = secrets?["aws_access_key_id"] != nil
    if let (own, other) = rival(in: profile, hasSharedKeys: hasSharedKeys, environment) {
      warnings.append(
        "using \(own) of \(shown), but the AWS CLI would use \(other): remove the one that you do not mean")
    }
  }

  /// The source in use, and one that comes before it in botocore's order.
  private func rival(in profile: [String: String], hasSharedKeys: Bool, _ environment: StorageEnvironment)
    -> (String, String)?
  {
    let order: [(source: String, isSet: Bool)] = [
      (
        "the web identity",
        environment["AWS_WEB_IDENTITY_TOKEN_FILE"] ?? profile["web_identity_token_file"] != nil
      ),
      ("SSO", profile["sso_session"] ?? profile["sso_start_url"] != nil), ("the keys", hasSharedKeys),
      ("the login_session", profile["login_session"] != nil),
      ("the credential_process", profile["credential_process"] != nil),
    ]
    let own: String? =
      if case .process = issuer { "the credential_process" } else { credentials.map { _ in "the keys" } }
    guard let own, let first = order.first(where: \.isSet)?.source, first != own else { return nil }
    return (own, first)
  }

  static func host(of service: String, in region: String) -> String {
    "\(service).\(region).amazonaws.com" + (region.hasPrefix("cn-") ? ".cn" : "")
  }

  private static func issuer(
    in profile: [String: String], shown: String, _ environment: StorageEnvironment, sts: () throws -> String
  ) throws -> Issuer? {
    // Such a profile names another role than the one that the variables of a pod do.
    let chain = ["source_profile", "credential_source"].first {
      profile[$0] != nil && profile["role_arn"] != nil
    }
    if chain == nil || profile["web_identity_token_file"] != nil,
      let file = environment["AWS_WEB_IDENTITY_TOKEN_FILE"] ?? profile["web_identity_token_file"]
    {
      guard let role = environment["AWS_ROLE_ARN"] ?? profile["role_arn"] else {
        throw ClientFailure(
          .refused, "a web identity token needs a role: set AWS_ROLE_ARN, or role_arn in \(shown)")
      }
      let session = environment["AWS_ROLE_SESSION_NAME"] ?? profile["role_session_name"] ?? "streamdiff"
      return .webIdentity(
        WebIdentity(
          tokenFile: expanded(file, environment), role: role, sessionName: session, endpoint: try sts()))
    }
    if profile["role_arn"] == nil, let command = profile["credential_process"] {
      return .process(CredentialProcess(command, of: shown))
    }
    guard
      let setting = chain.map({ "role_arn with \($0)" })
        ?? (["role_arn"] + signInSettings).first(where: { profile[$0] != nil })
    else {
      return ContainerCredentials(environment).map(Issuer.container)
    }
    throw ClientFailure(
      .refused,
      "\(shown) uses \(setting), which is not supported; use another profile with "
        + "`credential_process = aws configure export-credentials --profile NAME`")
  }

  /// A region becomes part of a host name and of the signature's scope.
  static func isRegion(_ text: String) -> Bool {
    (1...64).contains(text.utf8.count)
      && text.utf8.allSatisfy { $0.isAlphanumeric || "-_".utf8.contains($0) }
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

  static func expanded(_ path: String, _ environment: StorageEnvironment) -> String {
    guard path.hasPrefix("~/"), let home = environment.home else { return path }
    return home + path.dropFirst()
  }

  private static func endpoint(_ text: String, of service: String) throws -> String {
    guard case .web(let url)? = try? RepositoryAddress(text).location else {
      throw ClientFailure(
        .refused,
        "the \(service) endpoint (AWS_ENDPOINT_URL_\(service) or AWS_ENDPOINT_URL) must be like https://HOST:PORT, "
          + "without a password or a query")
    }
    return url
  }
}
