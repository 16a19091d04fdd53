package gossip

import (
	"bytes"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-msgpack/v2/codec"
	"github.com/hashicorp/memberlist"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/keyquorum/keyquorum/internal/refusal"
	"github.com/keyquorum/keyquorum/internal/testkit"
)

// These are the first bytes of memberlist's messages.
const (
	pushPull  = 6
	encrypted = 10
	labelled  = 244
)

// The label is sent in the clear. A caller that has the label but not the key cannot make a node allocate 20 MiB.
func TestAStreamThatIsTooLongIsClosed(t *testing.T) {
	a := boot(t, "a", nil)
	here, there := net.Pipe()
	defer here.Close()
	go a.transport.pass(there)
	label := a.cfg.Label
	begin := append([]byte{labelled, byte(len(label))}, label...)
	begin = append(begin, encrypted, 0x01, 0x40, 0, 0) // 20 MiB follow
	if err := here.SetDeadline(time.Now().Add(maxWait)); err != nil {
		t.Fatal(err)
	}
	sent, err := here.Write(begin)
	piece := make([]byte, 64<<10)
	for err == nil && sent < 20<<20 {
		var n int
		n, err = here.Write(piece)
		sent += n
	}
	if sent != maxStream || err != io.ErrClosedPipe {
		t.Errorf("%d bytes were read, then %v; want %d", sent, err, maxStream)
	}
}

// A caller that has the label can announce any size and close the connection, as often as it likes. That must not fill the log.
func TestAnnouncedSizesDoNotFillTheLog(t *testing.T) {
	for _, line := range []string{
		"[WARN] memberlist: Remote node state size is (20971520) limit is (20971520)\n", "Err: Could not set the deadline: closed\n",
	} {
		log := &testkit.Log{}
		logger := slog.New(slog.NewTextHandler(log, nil))
		w := &logWriter{log: logger, refused: refusal.New(logger, prometheus.NewRegistry())}
		for range 9 {
			if _, err := w.Write([]byte(line)); err != nil {
				t.Fatal(err)
			}
		}
		if told := strings.Count(log.String(), "level=WARN"); told != 1 || strings.Count(log.String(), "\n") != 1 {
			t.Errorf("%q is logged %d times", line, told)
		}
	}
}

// The state of a large cluster with the longest possible metadata is below the limit.
func TestTheStateOfALargeClusterIsWithinTheBound(t *testing.T) {
	const nodes = 390
	unhurried := func(conf *memberlist.Config) { // this test is only about size
		calm(conf)
		conf.TCPTimeout = maxWait
	}
	a := bootAs(t, "a", unhurried, func(c *Config) { c.Key, c.Label = nil, "" }, nil)
	here, there := net.Pipe()
	defer here.Close()
	go a.transport.pass(there)
	if err := here.SetDeadline(time.Now().Add(maxWait)); err != nil {
		t.Fatal(err)
	}
	var state bytes.Buffer
	state.WriteByte(pushPull)
	enc := codec.NewEncoder(&state, new(codec.MsgpackHandle))
	put := func(v any) {
		if err := enc.Encode(v); err != nil {
			t.Fatal(err)
		}
	}
	put(struct {
		Nodes, UserStateLen int
		Join                bool
	}{Nodes: nodes, Join: true})
	for i := range nodes {
		put(struct {
			Name        string
			Addr        []byte
			Port        uint16
			Meta        []byte
			Incarnation uint32
			State       memberlist.NodeStateType
			Vsn         []uint8
		}{fmt.Sprintf("%026d", i), net.IPv6loopback, 9999, longestMeta(), 1 << 31, memberlist.StateAlive, []uint8{1, 5, 2, 0, 0, 0}})
	}
	if _, err := here.Write(state.Bytes()); err != nil {
		t.Fatalf("with %d bytes: %v", state.Len(), err)
	}
	go func() { _, _ = io.Copy(io.Discard, here) }()
	a.awaitsThat(func() bool { return len(a.roster.nodes()) == nodes }, nodes)
	if each := state.Len() / nodes; each > 660 {
		t.Errorf("the state has %d bytes for each node", each)
	}
}

// longestMeta returns the longest metadata that a node can have.
func longestMeta() []byte {
	m := meta{"node.example:7400", "node.example:7401"}
	m.rpc = strings.Repeat("n", memberlist.MetaMaxSize-len(m.encode())) + m.rpc
	return m.encode()
}
