import StreamDiffCore
import Synchronization

/// Addresses and signs requests for one bucket, and explains S3's errors.
final class S3Dialect: HTTPDialect {
  /// The errors that blame the credentials themselves, and not their rights.
  private static let invalidCredentials: Set<String?> = [
    "InvalidAccessKeyId", "SignatureDoesNotMatch", "ExpiredToken", "InvalidToken", "InvalidTokenId",
    "TokenRefreshRequired",
  ]

  /// Empty, or ends with a slash.
  let keyPrefix: String
  /// The URL of the server, for messages.
  let endpoint: String
  /// `nil` for AWS itself.
  let customEndpoint: String?
  let authoritiesVariable = "AWS_CA_BUNDLE"
  private let bucket: String
  private let bucketURL: String
  private let isPathStyle: Bool
  private let region: String
  private let environment: StorageEnvironment
  private let credentials: Mutex<AWSCredentials?>
  /// Takes the place of `credentials` if the settings name an issuer.
  private let issued: (cache: CredentialCache, source: String)?
  private let fallback: AnonymousFallback?

  init(
    bucket: String, prefix: String, settings: AWSSettings, environment: StorageEnvironment,
    issued: (cache: CredentialCache, source: String)?, fallback: AnonymousFallback?
  ) {
    (self.issued, self.fallback) = (issued, fallback)
    (self.bucket, self.environment, region) = (bucket, environment, settings.region)
    keyPrefix = prefix.isEmpty ? "" : prefix + "/"
    credentials = Mutex(settings.credentials)
    let host = AWSSettings.host(of: "s3", in: region)
    customEndpoint = settings.endpoint
    endpoint = settings.endpoint ?? "https://\(host)"
    // AWS's wildcard certificate covers a bucket only if its name is a single DNS label.
    isPathStyle = settings.endpoint != nil || bucket.contains { $0 == "." || $0 == "_" || $0.isUppercase }
    bucketURL = isPathStyle ? "\(endpoint)/\(bucket)" : "https://\(bucket).\(host)"
  }

  func url(of name: String) -> String {
    "\(bucketURL)/\(PercentEncoding.encode(keyPrefix + name, keeping: "/"))"
  }

  /// ListObjectsV2. libcurl signs the query as it is given, so the parameters are sorted and none is empty.
  func listingURL(prefix: String, after cursor: ListingCursor?) -> String {
    let parameters = [
      ("continuation-token", cursor?.text ?? ""), ("list-type", "2"), ("prefix", keyPrefix + prefix),
    ]
    let query = parameters.filter { !$1.isEmpty }.map { "\($0)=\(PercentEncoding.encode($1))" }
    return "\(bucketURL)\(isPathStyle ? "" : "/")?\(query.joined(separator: "&"))"
  }

  func prepare(_ request: inout HTTPRequest) async throws {
    let credentials =
      if let fallback, let issued, request.method == .get {
        try await fallback.credentialsForRead(from: issued.cache)
      } else {
        try await issued?.cache.current() ?? credentials.withLock { $0 }
      }
    guard let credentials else { return }
    request.signer = (credentials, region)
    request.headers["x-amz-content-sha256"] = request.bodyDigest ?? SHA256.digest(request.body).description
    request.headers["x-amz-security-token"] = credentials.sessionToken
  }

  func interception(in response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError?
  {
    response.isS3Reply(to: request) ? nil : foreignReply(status: response.status, subject: subject)
  }

  func foreignReply(status: Int, subject: String) -> ObjectStoreError {
    ObjectStoreError(
      .intercepted,
      "\(subject): the response with HTTP status \(status) is not S3's; is \(endpoint) an S3 server, "
        + "or has a firewall, a proxy or a captive portal answered in its place?")
  }

  func errorCode(in response: HTTPResponse) -> String? { S3Fault(xml: response.body)?.code }

  /// Temporary credentials expire during a long run, and the program that issues them rewrites the file. If the
  /// profile now names another server, its credentials are not meant for this one.
  func renewCredentials(after response: HTTPResponse, to request: HTTPRequest) async throws -> Bool {
    guard response.status == 400 || response.status == 403 else { return false }
    if let issued {
      guard request.signer != nil else { return false }
      let areInvalid = Self.invalidCredentials.contains(errorCode(in: response))
      return try await issued.cache.replace(request.signer?.credentials, areInvalid: areInvalid)
    }
    guard let settings = try? AWSSettings(environment), settings.endpoint == customEndpoint,
      let current = settings.credentials, current != request.signer?.credentials
    else { return false }
    credentials.withLock { $0 = current }
    return true
  }

  func error(for response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError {
    let fault = S3Fault(xml: response.body)
    let summary = fault?.summary(hiding: request.signer?.credentials.sessionToken)
    let detail = "\(subject): \(summary ?? "HTTP status \(response.status)")"
    if response.status == 507 || fault?.isFull == true { return .full(detail) }
    if let advice = fault?.adviceIfWithheld { return ObjectStoreError(.unavailable, "\(detail); \(advice)") }
    let bucketRegion = fault?.region ?? response.headers[.bucketRegion]
    if (300..<404).contains(response.status), let bucketRegion, bucketRegion != region,
      AWSSettings.isRegion(bucketRegion), request.signer != nil || response.status < 400
    {
      return ObjectStoreError(
        .denied, "\(subject): the bucket is not in \(region); set AWS_REGION=\(bucketRegion)")
    }
    if let advice = advice(for: fault?.code) { return ObjectStoreError(.denied, "\(detail); \(advice)") }
    let isObjectRead = request.method == .get && !request.isListing
    switch response.status {
    case 404 where isObjectRead || request.method == .delete:
      return ObjectStoreError(.missing, "\(subject) does not exist")
    case 404 where request.headers["If-Match"] != nil, 412:
      return ObjectStoreError(.preconditionFailed, "\(subject) was changed by another writer")
    case 401, 403:
      if request.signer == nil, let obstacle = fallback?.obstacle {
        return ObjectStoreError(
          obstacle.code, "\(detail); \(obstacle.detail)",
          mayBeMissing: isObjectRead && obstacle.code == .denied)
      }
      return ObjectStoreError(
        .denied, "\(detail); \(remedy(forDenied: request, isObjectRead: isObjectRead))",
        mayBeMissing: isObjectRead)
    case 501: return ObjectStoreError(.unsupported, detail)
    case 300..<400: return ObjectStoreError(.failed, "\(detail); check AWS_REGION and AWS_ENDPOINT_URL")
    default:
      if RetryPolicy.setback(status: response.status, code: fault?.code) != nil {
        return ObjectStoreError(.transient, detail)
      }
      return ObjectStoreError(.failed, fault == nil ? "\(detail); is \(endpoint) an S3 server?" : detail)
    }
  }

  private func advice(for code: String?) -> String? {
    if let issued, Self.invalidCredentials.contains(code) {
      return "check that \(issued.source) yields current credentials for \(endpoint)"
    }
    return switch code {
    case "NoSuchBucket": "create the bucket \(bucket) at \(endpoint), or check AWS_ENDPOINT_URL"
    case "RequestTimeTooSkewed":
      "correct this machine's clock, which may differ from the server's by 15 minutes"
    case "InvalidAccessKeyId": "check AWS_ACCESS_KEY_ID or AWS_PROFILE, and that they belong to \(endpoint)"
    case "SignatureDoesNotMatch": "check AWS_SECRET_ACCESS_KEY or the profile's secret key"
    case "ExpiredToken", "InvalidToken", "InvalidTokenId", "TokenRefreshRequired":
      "renew the temporary credentials, including AWS_SESSION_TOKEN"
    case "AuthorizationHeaderMalformed", "PermanentRedirect": "check AWS_REGION, which is \(region)"
    default: nil
    }
  }

  private func remedy(forDenied request: HTTPRequest, isObjectRead: Bool) -> String {
    guard request.signer != nil else {
      return "no credentials were found: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
    }
    return switch request.method {
    case .get where isObjectRead:
      "the credentials lack s3:GetObject, or the object is missing and they lack s3:ListBucket"
    case .get: "the credentials need s3:ListBucket"
    case .put, .post: "the credentials need s3:PutObject"
    case .delete: "the credentials need s3:DeleteObject"
    }
  }
}
