import Foundation
import StreamDiffRepository
import StreamDiffPublish
import Testing

struct AWSSettingsTests {
  private func settings(
    _ variables: [String: String] = [:], credentials: [UInt8] = [], config: String = ""
  ) throws -> AWSSettings {
    let files = ["/home/.aws/credentials": credentials, "/home/.aws/config": Array(config.utf8)]
    return try AWSSettings(
      StorageEnvironment(variable: { $0 == "HOME" ? "/home" : variables[$0] }, file: { files[$0] }))
  }

  private static let plain = "[default]\naws_access_key_id=key\naws_secret_access_key = s#e;c=\n"

  private static let variants: [[UInt8]] = [
    Array(plain.utf8), Array(plain.utf8.dropLast()),
    Array(("\u{feff}" + plain.replacingOccurrences(of: "\n", with: "\r\n")).utf8),
    [0xff, 0xfe] + plain.utf8.flatMap { [$0, UInt8(0)] },
    Array(
      "; old\n [ default ] # main\n\tAWS_ACCESS_KEY_ID: key ; new\n\taws_secret_access_key = \"s#e;c=\""
        .utf8),
  ]

  @Test("a credentials file is read however it was saved", arguments: variants)
  func files(content: [UInt8]) throws {
    let expected = AWSCredentials(accessKey: "key", secretKey: "s#e;c=", sessionToken: nil)
    #expect(try settings(credentials: content).credentials == expected)
  }

  @Test("variables override the profile, and its token does not join their keys")
  func precedence() throws {
    let config = """
      [default]
      region = wrong
      [profile work]
      aws_access_key_id = a
      aws_secret_access_key = b
      aws_session_token = c
      services = local
      endpoint_url = http://127.0.0.1:1
      s3 =
        region = wrong
      region = eu-west-1
      ca_bundle = ~/ca.pem
      [services local]
      s3 =
        endpoint_url = http://127.0.0.1:2/
      """
    let profile = try settings(["AWS_PROFILE": "work", "AWS_REGION": ""], config: config)
    #expect(profile.credentials == AWSCredentials(accessKey: "a", secretKey: "b", sessionToken: "c"))
    #expect(profile.region == "eu-west-1" && profile.endpoint == "http://127.0.0.1:2")
    #expect(profile.certificateFile == "/home/ca.pem")
    let variables = [
      "AWS_PROFILE": "work", "AWS_ACCESS_KEY_ID": "x\r", "AWS_SECRET_ACCESS_KEY": "y",
      "AWS_DEFAULT_REGION": "auto",
      "AWS_ENDPOINT_URL": "http://127.0.0.1:3", "AWS_ENDPOINT_URL_S3": "http://127.0.0.1:4",
    ]
    let overridden = try settings(variables, config: config)
    #expect(overridden.credentials == AWSCredentials(accessKey: "x", secretKey: "y", sessionToken: nil))
    #expect(overridden.region == "auto" && overridden.endpoint == "http://127.0.0.1:4")
    #expect(try settings().credentials == nil)
    let ignoring = variables.merging(["AWS_IGNORE_CONFIGURED_ENDPOINT_URLS": "True"]) { $1 }
    #expect(try settings(ignoring, config: config).endpoint == nil)
  }

  @Test("keys come first, then a web identity, then a process; STS has its own endpoint")
  func issuers() throws {
    let command = "\"/opt/my tools/keys\" --name \"a #b\""
    let config =
      "[default]\ncredential_process = \(command)\n[profile pod]\nrole_arn = r\nweb_identity_token_file = ~/t"
    #expect(
      try settings(config: config).issuer
        == .process(CredentialProcess(command, of: "the AWS profile 'default'")))
    func identity(_ variables: [String: String]) throws -> [String]? {
      guard case .webIdentity(let found) = try settings(variables, config: config).issuer else { return nil }
      return [found.tokenFile, found.role, found.endpoint]
    }
    #expect(
      try identity([
        "AWS_PROFILE": "pod", "AWS_REGION": "eu-west-1", "AWS_ENDPOINT_URL_S3": "http://127.0.0.1:1",
      ])
        == ["/home/t", "r", "https://sts.eu-west-1.amazonaws.com"])
    var pod = [
      "AWS_WEB_IDENTITY_TOKEN_FILE": "/t", "AWS_ROLE_ARN": "s", "AWS_ENDPOINT_URL": "http://127.0.0.1:2",
    ]
    #expect(try identity(pod) == ["/t", "s", "http://127.0.0.1:2"])
    pod["AWS_ENDPOINT_URL_STS"] = "http://127.0.0.1:3"
    #expect(try identity(pod) == ["/t", "s", "http://127.0.0.1:3"])
    let withKeys = try settings(pod, credentials: Array(Self.plain.utf8), config: config)
    #expect(withKeys.issuer == nil && withKeys.credentials?.accessKey == "key")
  }

  @Test("a container's agent comes last, and cleartext goes only to loopback and to the agents of AWS")
  func containers() throws {
    let (full, relative) = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_CREDENTIALS_RELATIVE_URI")
    func url(_ variables: [String: String], config: String = "") throws -> String? {
      if case .container(let agent) = try settings(variables, config: config).issuer {
        agent.url
      } else {
        "another source"
      }
    }
    let hosts = [
      "127.3.2.1:80", "[::1]", "LOCALHOST", "169.254.170.2", "169.254.170.23", "[fd00:ec2::23]:80",
    ]
    for allowed in hosts.map({ "http://\($0)/v1?a=b" }) + ["https://agent.test"] {
      #expect(try url([full: allowed]) == allowed)
    }
    let others = [
      "169.254.169.254", "agent.test", "127.0.0.1.test", "localhost:1@agent.test", "agent.test#@localhost",
      "0.0.0.0",
    ]
    for refused in others.map({ "http://\($0)/" }) + ["file:///etc/passwd", "localhost"] {
      #expect(try url([full: refused]) == nil)
    }
    #expect(try url([relative: "/v2/id", full: "http://localhost"]) == "http://169.254.170.2/v2/id")
    #expect(try url([relative: "@agent.test/"]) == nil)
    #expect(try url([relative: "/v2/id"], config: "[default]\ncredential_process = keys") == "another source")
  }

  @Test("a chained role is refused in a pod, and another choice than botocore's is a warning")
  func rivals() throws {
    let pod = ["AWS_WEB_IDENTITY_TOKEN_FILE": "/t", "AWS_ROLE_ARN": "pod"]
    let failure = #expect(throws: ClientFailure.self) {
      try settings(pod, config: "[default]\nrole_arn = r\nsource_profile = base")
    }
    #expect(failure?.detail.contains("source_profile") == true)
    let process = "credential_process = keys"
    #expect(
      try settings(pod, config: Self.plain).warnings.first?.contains("would use the web identity") == true)
    #expect(
      try settings(config: Self.plain + process).warnings.first?.contains("would use the credential_process")
        == true)
    #expect(try settings(credentials: Array((Self.plain + process).utf8)).warnings == [])
    #expect(try settings(pod, config: "[default]\n" + process).warnings == [])
  }

  @Test("quoted names, continued lines and times in UTC are read")
  func spellings() throws {
    let config = """
      [profile "my team"]
      credential_process = keys --url=https://a
        # a comment
        --role backup \\
        --quiet
      region =
        eu-west-1
      """
    let found = try settings(["AWS_PROFILE": "my team"], config: config)
    #expect(
      found.issuer
        == .process(
          CredentialProcess("keys --url=https://a --role backup  --quiet", of: "the AWS profile 'my team'")))
    #expect(found.region == "eu-west-1")
    for time in ["1970-01-02T00:00:00UTC", "1970-01-02 00:00:00.5 UTC"] {
      let text = #"{"AccessKeyId": "k", "SecretAccessKey": "s", "Token": "t", "Expiration": "\#(time)"}"#
      let expected = IssuedCredentials(
        AWSCredentials(accessKey: "k", secretKey: "s", sessionToken: "t"), expiration: 86_400)
      #expect(try IssuedCredentials(containerResponse: Array(text.utf8)) == expected)
    }
  }

  @Test("without HOME, the files are in the account's home directory")
  func accountHome() throws {
    let environment = StorageEnvironment(
      variable: { _ in nil }, file: { $0 == "/account/.aws/credentials" ? Array(Self.plain.utf8) : nil },
      accountHome: { "/account" })
    #expect(try AWSSettings(environment).credentials?.accessKey == "key")
  }

  @Test(
    "a wrong setting is refused by name, without its secret",
    arguments: [
      (["AWS_SECRET_ACCESS_KEY": "hunter2"], "AWS_ACCESS_KEY_ID"),
      (["AWS_ACCESS_KEY_ID": "a"], "AWS_SECRET_ACCESS_KEY"),
      (
        ["AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", "AWS_SESSION_TOKEN": "hunter2\r\nx: y"],
        "token"
      ),
      (["AWS_PROFILE": "typo"], "AWS_PROFILE"), (["AWS_PROFILE": "sso"], "export-credentials"),
      (["AWS_WEB_IDENTITY_TOKEN_FILE": "hunter2"], "AWS_ROLE_ARN"),
      (["AWS_REGION": "a.b/"], "AWS_REGION"), (["AWS_ENDPOINT_URL": "localhost:9000"], "AWS_ENDPOINT_URL"),
      (["AWS_ENDPOINT_URL": "http://u:hunter2@localhost"], "AWS_ENDPOINT_URL"),
    ])
  func refusals(variables: [String: String], mentioned: String) throws {
    let failure = try #require(throws: ClientFailure.self) {
      try settings(variables, config: "[profile sso]\nsso_session = s")
    }
    #expect(failure.detail.contains(mentioned) && !failure.detail.contains("hunter2"))
  }
}
