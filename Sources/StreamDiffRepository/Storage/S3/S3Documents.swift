extension ListingPage {
  /// Reads a response to ListObjectsV2. Keys outside `keyPrefix` and the markers of folders are left out.
  /// - Returns: `nil` if the document is malformed or incomplete.
  package init?(xml: [UInt8], keyPrefix: String) {
    var objects: [ListedObject] = []
    var key: String?
    var size: Int?
    var isTruncated: Bool?
    var token = ""
    let isValid = XMLScanner.scan(xml, root: "ListBucketResult") { path, text in
      switch path {
      case ["Contents", "Key"]: key = text
      case ["Contents", "Size"]: size = Int(text)
      case ["Contents"]:
        defer { (key, size) = (nil, nil) }
        guard let key, let size, size >= 0 else { return false }
        let name = String(decoding: key.utf8.dropFirst(keyPrefix.utf8.count), as: UTF8.self)
        if key.utf8.starts(with: keyPrefix.utf8), let last = name.utf8.last, last != UInt8(ascii: "/") {
          objects.append(ListedObject(name: name, size: size))
        }
      case ["IsTruncated"]: isTruncated = Bool(text)
      case ["NextContinuationToken"]: token = text
      default: break
      }
      return true
    }
    guard isValid, let isTruncated, !isTruncated || !token.isEmpty else { return nil }
    self.init(objects: objects, next: isTruncated ? ListingCursor(token) : nil)
  }
}

/// The body of an S3 error response.
package struct S3Fault: Equatable {
  package private(set) var code = ""
  package private(set) var message = ""
  /// The bucket's region, if the request named another.
  package private(set) var region: String?

  package init?(xml: [UInt8]) {
    let isValid = XMLScanner.scan(xml, root: "Error") { path, text in
      switch path {
      case ["Code"]: code = text
      case ["Message"]: message = text
      case ["Region"] where !text.isEmpty: region = text
      default: break
      }
      return true
    }
    guard isValid, !code.isEmpty else { return nil }
  }

  /// Whether a quota or a disk is full. Backblaze B2 says so only in the message.
  var isFull: Bool {
    ["QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull"].contains(code)
      || message.lowercased().firstRange(of: "storage cap exceeded") != nil
  }
}
