import CEVP
import StreamDiffCore

extension HTTPResponse {
  /// Whether the response has the form in which S3 answers this request. No single sign will do: R2 and Google send no
  /// request id, a CDN may drop the tag, and with SSE-KMS the tag is no MD5.
  func isS3Reply(to request: HTTPRequest) -> Bool {
    let hasID = headers[.requestID] != nil
    let isEmpty = body.allSatisfy(\.isASCIISpace)
    switch (status, request.method) {
    case (200..<300, .put):
      if let md5 = tag?.asContentMD5, md5 == request.headers["Content-MD5"] { return true }
      return isEmpty && (hasID || tag != nil)
    case (200..<300, .delete): return status == 204 || isEmpty
    case (200..<300, _) where request.isListing:
      return body.prefix(1024).firstRange(of: "<ListBucketResult".utf8) != nil
    case (200..<300, _) where hasID: return !(isLabeledHTML && isMarkup)
    case (200..<300, _):
      return (headers[.etag] != nil || isPartial) && !isMarkup && !(isLabeledHTML && isText)
    // These claim nothing about the object, whoever sends them.
    case (407, _), (408, _), (429, _): return true
    case (400..<500, _): return S3Fault(xml: body) != nil || isEmpty && (hasID || status == 412)
    default: return true
    }
  }
}

extension HTTPRequest {
  var isListing: Bool { url.contains("?") }

  /// Adds the checksum that a bucket with Object Lock demands. Every S3 server knows Content-MD5, but OpenSSL in FIPS mode
  /// has no MD5.
  mutating func addChecksum() {
    var md5 = [UInt8](repeating: 0, count: 16)
    if EVP_Digest(body, body.count, &md5, nil, EVP_md5(), nil) == 1 {
      headers["Content-MD5"] = Base64.encode(md5)
    } else {
      ERR_clear_error()
      headers["x-amz-checksum-sha256"] = Base64.encode(SHA256.digest(body).bytes)
    }
  }
}

extension EntityTag {
  /// A proxy that compresses weakens the tag, and S3 compares only strong ones.
  var strong: String { String(text.dropFirst(text.hasPrefix("W/") ? 2 : 0)) }

  var unquoted: String { strong.filter { $0 != "\"" } }

  /// The tag in the form of a Content-MD5 header; `nil` unless it has 32 hexadecimal digits.
  fileprivate var asContentMD5: String? {
    guard let bytes = bytesOfHexadecimal(unquoted.utf8), bytes.count == 16 else { return nil }
    return Base64.encode(bytes)
  }
}
