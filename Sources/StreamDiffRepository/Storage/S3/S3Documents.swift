import StreamDiffCore
import StreamDiffFiles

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

/// The body of an error response of S3 or STS.
package struct S3Fault: Equatable {
  package private(set) var code = ""
  package private(set) var message = ""
  /// The bucket's region, if the request named another.
  package private(set) var region: String?

  package init?(xml: [UInt8]) { self.init(xml, root: "Error", depth: 0) }

  /// STS wraps the same fields in another element.
  package init?(stsXML: [UInt8]) { self.init(stsXML, root: "ErrorResponse", depth: 1) }

  private init?(_ xml: [UInt8], root: String, depth: Int) {
    let isValid = XMLScanner.scan(xml, root: root) { path, text in
      switch Array(path.dropFirst(depth)) {
      case ["Code"]: code = text
      case ["Message"]: message = text
      case ["Region"] where !text.isEmpty: region = text
      default: break
      }
      return true
    }
    guard isValid, !code.isEmpty else { return nil }
  }

  /// The server's words, shortened and printable.
  /// - Returns: `nil` if they quote a part of `secret`.
  func summary(hiding secret: String?) -> String? {
    var text = Array("\(code): \(message)".utf8.prefix(300))
    if let secret = secret.map({ Array($0.utf8) }) {
      let width = min(16, secret.count)
      let parts = Set(secret.indices.dropLast(max(0, width - 1)).map { secret[$0..<($0 + width)] })
      guard !text.indices.contains(where: { parts.contains(text[$0...].prefix(width)) }) else { return nil }
    }
    while let last = text.last, ".: ".utf8.contains(last) { text.removeLast() }
    return printable(text)
  }

  /// Whether a quota or a disk is full. Backblaze B2 says so only in the message.
  var isFull: Bool {
    ["QuotaExceeded", "XMinioAdminBucketQuotaExceeded", "XMinioStorageFull"].contains(code)
      || message.lowercased().firstRange(of: "storage cap exceeded") != nil
  }

  /// What makes the server deliver an object that it withholds; `nil` for other errors.
  var adviceIfWithheld: String? {
    if code == "InvalidObjectState" {
      return
        "the object is archived: restore it (`aws s3api restore-object`), and keep the repository out of "
        + "lifecycle rules that archive"
    }
    guard message.lowercased().firstRange(of: "cap exceeded") != nil else { return nil }
    return "raise the account's cap, or wait until it is reset"
  }
}
