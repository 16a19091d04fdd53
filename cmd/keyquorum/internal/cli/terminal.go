package cli

import "os"

// Terminal reports whether p writes to a terminal, which binary output would garble.
func (p *Printer) Terminal() bool {
	f, ok := p.w.(*os.File)
	if !ok || !isTerminal(f) {
		return false
	}
	info, _ := f.Stat()
	null, _ := os.Stat(os.DevNull)
	return !os.SameFile(info, null)
}
