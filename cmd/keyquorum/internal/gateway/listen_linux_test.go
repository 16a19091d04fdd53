package gateway

import (
	"io"
	"net"
	"testing"
)

func TestConnectionsThatAProxyOpensEarlyTakeNoPlace(t *testing.T) {
	t.Parallel()
	proxies, err := (&Command{Listen: "127.0.0.1:0"}).listen(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	applications, _, err := listenApp(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	for _, l := range []net.Listener{proxies, applications} {
		p := servePort(t, l, 8)
		early := make([]net.Conn, 32)
		for i := range early {
			early[i] = p.send("")
		}
		p.expect(p.send(get("/auth", "")), 200, "")
		for _, conn := range early {
			if _, err := io.WriteString(conn, get("/auth", "")); err != nil {
				t.Fatal(err)
			}
			p.expect(conn, 200, "")
		}
	}
}

// Go's listeners use Multipath TCP by default, and older kernels do not defer such connections.
func TestThePortDeclinesMultipathTCP(t *testing.T) {
	t.Parallel()
	l, err := listenTCP(t.Context(), "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	var dialer net.Dialer
	dialer.SetMultipathTCP(true)
	conn, err := dialer.DialContext(t.Context(), "tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if used, err := conn.(*net.TCPConn).MultipathTCP(); used || err != nil {
		t.Errorf("Multipath TCP: %v, %v", used, err)
	}
}
