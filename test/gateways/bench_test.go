//go:build linux

package gateways_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/keyquorum/keyquorum/test/e2e"
)

// BenchmarkNginx measures requests for a file that nginx has itself, by 64 connections that stay open. Each of some users has one token. All
// run on the same processors.
func BenchmarkNginx(b *testing.B) {
	p := proxies[0]
	p.measured, p.changes = true, []string{"proxy_pass http://127.0.0.1:3000;", ""}
	p.main = strings.Replace(p.main, "access_log off;", "access_log off; root DIR; keepalive_requests 1000000;", 1)
	r := p.start(b)
	r.write("page", "a page")
	_, address, _ := strings.Cut(r.proxy, "//")
	requests := make([]string, 64)
	for i := range requests {
		requests[i] = fmt.Sprintf("GET /page HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer %s\r\n\r\n", r.issue("shop", fmt.Sprint("user-", i), nil))
	}
	before := e2e.ProcessorTime(b, r.gateway.PID())
	b.SetParallelism(32)
	next := make(chan string, len(requests))
	for _, request := range requests {
		next <- request
	}
	b.ResetTimer()
	b.RunParallel(func(pb *testing.PB) {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			b.Error(err)
			return
		}
		defer conn.Close()
		answers, request := bufio.NewReader(conn), <-next
		for pb.Next() {
			if _, err := io.WriteString(conn, request); err != nil {
				b.Error(err)
				return
			}
			res, err := http.ReadResponse(answers, nil)
			if err != nil || res.StatusCode != http.StatusOK {
				b.Errorf("%v, %v", res, err)
				return
			}
			_, _ = io.Copy(io.Discard, res.Body)
			_ = res.Body.Close()
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "requests/s")
	b.ReportMetric(float64((e2e.ProcessorTime(b, r.gateway.PID())-before).Microseconds())/float64(b.N), "gateway-µs/request")
}
