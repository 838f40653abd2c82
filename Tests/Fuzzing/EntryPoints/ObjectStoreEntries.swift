import StreamDiffRepository

extension EntryPoints {
  /// What an S3 server sends, and what users give to reach one.
  static let objectStores = [
    s3Listing, s3Fault, awsProfiles, processCredentials, stsResponse, headerFile, repositoryAddress,
  ]

  private static let xmlWords = [
    "<", "</", "/>", ">", "&amp;", "&#x", "&#55296;", "<?", "<!", "<Contents>", "<Size>-",
  ]
  .map { Array($0.utf8) }

  static let s3Listing = EntryPoint(
    "s3-listing", dictionary: xmlWords,
    seeds: {
      let object = "<Contents><Key>p/a&amp;&#x42;</Key><Owner><ID/></Owner><Size>12</Size></Contents>"
      let next = "<NextContinuationToken>t</NextContinuationToken><IsTruncated>true</IsTruncated>"
      return [next + object + object, "<IsTruncated>false</IsTruncated>"].map {
        Array("<?xml version=\"1.0\"?>\n<ListBucketResult xmlns=\"s3\">\($0)</ListBucketResult>".utf8)
      }
    }
  ) { input, seen in
    guard let page = ListingPage(xml: input, keyPrefix: "p/") else { return seen.note("malformed") }
    seen.note(count: page.objects.count)
    seen.note("\(page.next == nil)")
    try require(page.objects.allSatisfy { $0.size >= 0 && !$0.name.isEmpty }, "an object has no name or size")
    try require(page.next?.text != "", "the next page has no token")
    let cut = input.prefix(input.lastIndex(of: UInt8(ascii: ">")) ?? 0)
    try require(ListingPage(xml: Array(cut), keyPrefix: "p/") == nil, "an incomplete listing is accepted")
  }

  static let s3Fault = EntryPoint(
    "s3-error", dictionary: xmlWords,
    seeds: {
      [Array("<Error><Code>SlowDown</Code><Message>&quot;a&#34;</Message><Region>r</Region></Error>".utf8)]
    }
  ) { input, seen in
    guard let fault = S3Fault(xml: input) else { return seen.note("malformed") }
    seen.note(count: fault.message.utf8.count)
    // An invalid byte becomes a replacement character of three.
    try require(fault.code.utf8.count + fault.message.utf8.count <= 3 * input.count, "the text has expanded")
  }

  static let awsProfiles = EntryPoint(
    "aws-profiles", shape: .lines,
    dictionary: ["[", "]", " #", "=", "\"", "\r", "  "].map { Array($0.utf8) },
    seeds: {
      let text = "[profile a] ; b\r\nregion = 'x' # y\ns3 =\n  endpoint_url: z\n[default]\nkey=value".utf8
      return [Array(text), [0xff, 0xfe] + text.flatMap { [$0, 0] }]
    }
  ) { input, seen in
    let values = ProfileFile(input).sections.values.flatMap(\.values)
    seen.note(count: values.count)
    try require(
      values.allSatisfy { !$0.isEmpty && !$0.utf8.contains(0x0a) && !$0.utf8.contains(0x0d) },
      "a value is empty or spans lines")
  }

  static let processCredentials = EntryPoint(
    "credential-process", dictionary: ["\\u000a", "null", "[{", ".", "+0100", "\n"].map { Array($0.utf8) },
    seeds: {
      let keys = #""Version": 1, "AccessKeyId": "k", "SecretAccessKey": "s\/", "SessionToken": null"#
      return [Array("{\(keys),\n\"Expiration\": \"2026-03-01T06:00:00.5+02:00\", \"x\": [1]}\n".utf8)]
    }
  ) { input, seen in
    guard let issued = try? IssuedCredentials(processOutput: input) else { return seen.note("malformed") }
    seen.note("\(issued.expiration == nil)")
    try require(isHeaderValue(issued.credentials.accessKey), "the key cannot be sent in a header")
  }

  static let stsResponse = EntryPoint(
    "sts-response", dictionary: xmlWords,
    seeds: {
      let keys = "<AccessKeyId>k</AccessKeyId><SecretAccessKey>s</SecretAccessKey>"
      let result = "<R><Credentials>\(keys)<Expiration>2026-03-01T06:00:00Z</Expiration></Credentials></R>"
      return [
        Array("<AssumeRoleWithWebIdentityResponse>\(result)</AssumeRoleWithWebIdentityResponse>".utf8),
        Array("<ErrorResponse><Error><Code>Throttling</Code></Error></ErrorResponse>".utf8),
      ]
    }
  ) { input, seen in
    guard let issued = try? IssuedCredentials(stsResponse: input) else {
      return seen.note("\(S3Fault(stsXML: input) == nil)")
    }
    try require(S3Fault(stsXML: input) == nil, "a response is both a success and an error")
    try require(isHeaderValue(issued.credentials.accessKey), "the key cannot be sent in a header")
  }

  static let headerFile = EntryPoint(
    "header-file", shape: .lines, dictionary: [":", "\r", "#", "Host", "\0"].map { Array($0.utf8) },
    seeds: { [Array("# a comment\r\nAuthorization: Bearer a.b\r\n\r\nX-Key:c".utf8)] }
  ) { input, seen in
    let headers = try HeaderFile(input).headers
    seen.note(count: headers.count)
    try require(
      headers.allSatisfy { isHeaderValue($0) && isHeaderValue($1) && $0 != "host" },
      "a header could change the rest of the request")
  }

  private static func isHeaderValue(_ text: String) -> Bool {
    !text.isEmpty && text.utf8.allSatisfy { (0x20...0x7e).contains($0) }
  }

  static let repositoryAddress = EntryPoint(
    "repository-address", dictionary: ["://", "%", "@", ":", "[", "]", "/../", "?"].map { Array($0.utf8) },
    seeds: { ["s3://bucket/a b/", "https://[::1]:443/a%20b", "file:///a%ff", "a/b"].map { Array($0.utf8) } }
  ) { input, seen in
    let address = try RepositoryAddress(String(decoding: input, as: UTF8.self))
    try require(address.description.utf8.allSatisfy { $0 >= 0x20 }, "the address has a control character")
    if case .directory = address.location { return seen.note("directory") }
    seen.note("\(address.isWeb)")
    try require((try? RepositoryAddress(address.description)) == address, "printing changes the address")
  }
}
