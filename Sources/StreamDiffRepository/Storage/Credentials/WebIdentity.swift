import StreamDiffCore
import StreamDiffFiles

/// Exchanges the token in a file for the credentials of a role, with AssumeRoleWithWebIdentity of STS.
package struct WebIdentity: Equatable, Sendable {
  package let tokenFile: String
  package let role: String
  package let sessionName: String
  package let endpoint: String

  var source: String { "the role \(printable(role.utf8))" }

  /// Reads the token anew, because its issuer replaces the file.
  func assumeRole(for address: RepositoryAddress, in environment: StorageEnvironment, sender: any HTTPSender)
    async throws -> IssuedCredentials
  {
    let token = try token(in: environment)
    let form = [
      ("Action", "AssumeRoleWithWebIdentity"), ("Version", "2011-06-15"), ("RoleArn", role),
      ("RoleSessionName", sessionName), ("WebIdentityToken", token),
    ]
    let dialect = STSDialect(endpoint: endpoint, token: token)
    // The token is in the body, since servers and proxies log a query.
    var request = HTTPRequest(method: .post, url: dialect.url(of: ""))
    request.body = Array(form.map { "\($0)=\(PercentEncoding.encode($1))" }.joined(separator: "&").utf8)
    request.headers["Content-Type"] = "application/x-www-form-urlencoded"
    request.responseLimit = StorageLimits.credentialBytes
    let subject = "cannot assume \(source) at \(endpoint)"
    let response = try await HTTPObjects(address: address, dialect: dialect, sender: sender)
      .send(request, subject: subject) { $0 == 200 }
    return try STSDialect.credentials(in: response, subject: subject)
  }

  /// An error omits the path, because the user may have given the token in its place.
  private func token(in environment: StorageEnvironment) throws(ObjectStoreError) -> String {
    func failure(_ problem: String) -> ObjectStoreError {
      ObjectStoreError(
        .denied,
        "the web identity token \(problem): check the file that AWS_WEB_IDENTITY_TOKEN_FILE or the profile names"
      )
    }
    guard let content = try? environment.file(tokenFile) else { throw failure("cannot be read") }
    let token = content[...].trimmingSpace
    guard (1...StorageLimits.credentialBytes).contains(token.count) else {
      throw failure("is empty, or larger than \(StorageLimits.credentialBytes) bytes")
    }
    return String(decoding: token, as: UTF8.self)
  }
}

private struct STSDialect: HTTPDialect {
  static let checkEndpoint = "check AWS_ENDPOINT_URL_STS, and any firewall or proxy"

  let endpoint: String
  let token: String
  let authoritiesVariable = "AWS_CA_BUNDLE"

  static func credentials(in response: HTTPResponse, subject: String) throws(ObjectStoreError)
    -> IssuedCredentials
  {
    do { return try IssuedCredentials(stsResponse: response.body) } catch {
      throw ObjectStoreError(.intercepted, "\(subject): the response \(error.reason); \(checkEndpoint)")
    }
  }

  func url(of name: String) -> String { "\(endpoint)/\(name)" }
  func prepare(_ request: inout HTTPRequest) {}
  func errorCode(in response: HTTPResponse) -> String? { S3Fault(stsXML: response.body)?.code }
  func renewCredentials(after response: HTTPResponse, to request: HTTPRequest) -> Bool { false }

  func interception(in response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError?
  {
    guard response.status == 200 else { return nil }
    do { _ = try Self.credentials(in: response, subject: subject) } catch { return error }
    return nil
  }

  func error(for response: HTTPResponse, to request: HTTPRequest, subject: String) -> ObjectStoreError {
    let fault = S3Fault(stsXML: response.body)
    let detail = "\(subject): \(fault?.summary(hiding: token) ?? "HTTP status \(response.status)")"
    if RetryPolicy.setback(status: response.status, code: fault?.code) != nil {
      return ObjectStoreError(.transient, detail)
    }
    guard fault != nil else { return ObjectStoreError(.intercepted, "\(detail); \(Self.checkEndpoint)") }
    return ObjectStoreError(
      .denied, "\(detail); check that the token is current, and that the role's trust policy accepts it")
  }
}
