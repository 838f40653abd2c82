import StreamDiffCore
import Testing

@Suite struct ProxySettingsTests {
  private func applies(to host: String, except exceptions: String = "") -> Bool? {
    ProxySettings { ["https_proxy": "", "HTTPS_PROXY": "proxy", "no_proxy": exceptions][$0] }?.applies(
      to: host, port: 7400)
  }

  @Test(arguments: [
    "localhost", "LOCALHOST.", "a.localhost", "127.9.0.1", "::1", "0:0::1", "::ffff:127.0.0.1", "0.0.0.0",
  ])
  func loopbackIsNeverProxied(host: String) { #expect(applies(to: host) == false) }

  @Test(arguments: ["*", "corp.test", ".CORP.test", "*.corp.test", "a, db.corp.test.", "a corp.test:7400"])
  func anExceptionCoversADomain(exceptions: String) {
    #expect(applies(to: "db.corp.test", except: exceptions) == false)
  }

  @Test(arguments: ["", "orp.test", "corp.test:443", "a.db.corp.test", "0.0.0.0/0", ".", ",,"])
  func otherExceptionsDoNot(exceptions: String) {
    #expect(applies(to: "db.corp.test", except: exceptions) == true)
  }

  @Test func addressesMatchByValueOrNetwork() {
    #expect(applies(to: "10.1.2.3", except: "10.0.0.0/15") == false)
    #expect(applies(to: "10.1.2.3", except: "10.0.0.0/16,2.3,::/0,10.1.2.3/33") == true)
    for exception in ["fd00::/8", "FD00:0::7", "[fd00::7]:7400"] {
      #expect(applies(to: "fd00::7", except: exception) == false)
    }
  }

  @Test(arguments: ["http://ci:p%40s%2F@proxy:3128/", " ci:p@s/@proxy:3128\r\n"])
  func aPasswordMayBeEncoded(url: String) {
    #expect(HTTPProxy(url)?.description == "proxy:3128")
    #expect(HTTPProxy(url)?.authorization == "Basic " + Base64.encode(Array("ci:p@s/".utf8)))
  }
}
