import StreamDiffRepository

extension EntryPoints {
  /// What an S3 server sends, and what users give to reach one.
  static let objectStores = [s3Listing, s3Fault, awsProfiles, repositoryAddress]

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
