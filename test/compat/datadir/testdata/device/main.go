// Command device prints a browser's proof for the script "write": device register|refresh SEED CHALLENGE.
package main

import (
	"fmt"
	"os"

	"github.com/keyquorum/keyquorum/internal/softkey"
)

func main() {
	key := softkey.FromSeed([]byte(os.Args[2]))
	sign := map[string]func(string) string{"register": key.Registration, "refresh": key.Proof}[os.Args[1]]
	fmt.Println(sign(os.Args[3]))
}
