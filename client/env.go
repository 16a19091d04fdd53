package client

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
)

// FromEnv returns a Config from the environment variables that the command line also uses: KEYQUORUM_ADDR,
// KEYQUORUM_TLS_CA, KEYQUORUM_TLS_CERT, KEYQUORUM_TLS_KEY, KEYQUORUM_API_TOKEN, KEYQUORUM_API_TOKEN_FILE,
// KEYQUORUM_REGION and KEYQUORUM_BIND_SESSIONS. Addresses are separated by commas, semicolons or white space. White space
// and quotes around a value are ignored, and a path can begin with ~/. New reports a value that cannot be read.
func FromEnv() Config {
	bind, err := envBool("BIND_SESSIONS")
	return Config{
		Addrs:  []string{env("ADDR")},
		CAFile: envPath("TLS_CA"), CertFile: envPath("TLS_CERT"), KeyFile: envPath("TLS_KEY"),
		APIToken: env("API_TOKEN"), APITokenFile: envPath("API_TOKEN_FILE"),
		Region: env("REGION"), BindSessions: bind, envFault: err,
	}
}

func envBool(name string) (bool, error) {
	switch value := env(name); strings.ToLower(value) {
	case "true", "1", "yes":
		return true, nil
	case "false", "0", "no", "":
		return false, nil
	default:
		return false, fmt.Errorf("KEYQUORUM_%s: is %q, but must be true or false", name, value)
	}
}

// env returns a variable without the quotes that "docker run --env-file" and cmd.exe leave in it.
func env(name string) string {
	s := strings.TrimSpace(os.Getenv("KEYQUORUM_" + name))
	if last := len(s) - 1; last > 0 && s[0] == s[last] && (s[0] == '"' || s[0] == '\'') {
		return strings.TrimSpace(s[1:last])
	}
	return s
}

func envPath(name string) string {
	path := env(name)
	if home, err := os.UserHomeDir(); err == nil && strings.HasPrefix(filepath.ToSlash(path), "~/") {
		return filepath.Join(home, path[2:])
	}
	return path
}
