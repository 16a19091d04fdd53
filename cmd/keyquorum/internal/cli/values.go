package cli

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/keyquorum/keyquorum/internal/rpcclient"
)

var durationType = reflect.TypeFor[time.Duration]()

// unquote removes what files of environment variables leave around a value: spaces, a line end, a pair of quotes.
func unquote(text string) string {
	text = strings.TrimSpace(strings.TrimPrefix(text, "\ufeff"))
	if last := len(text) - 1; last > 0 && text[0] == text[last] && (text[0] == '"' || text[0] == '\'') {
		return text[1:last]
	}
	return text
}

// split returns the items between commas and line ends. It keeps empty ones, to be refused: "$A,$B" may lack a value.
func split(text string) []string {
	if text = strings.TrimSpace(text); text == "" {
		return nil
	}
	return itemSeparator.Split(text, -1)
}

var itemSeparator = regexp.MustCompile(`\s*,\s*|\s*\n\s*`)

// parseDuration accepts "never", which is 0, if the field has the tag never.
func parseDuration(text string, tag *kong.Tag) (time.Duration, error) {
	if tag.Has("never") && strings.EqualFold(text, "never") {
		return 0, nil
	}
	d, err := ParseDuration(text)
	if err != nil && tag.Has("never") {
		err = fmt.Errorf("%w, or never", err)
	}
	if err != nil {
		return 0, err
	}
	if least, err := time.ParseDuration(tag.Get("min")); err == nil && d < least {
		return 0, fmt.Errorf("%q is too short: the minimum is %s", text, tag.Get("min"))
	}
	return d, nil
}

// set parses the text into a field, or appends it to a field that is a list. The tags say what is accepted.
func set(field reflect.Value, text string, tag *kong.Tag) error {
	switch {
	case field.Type() == durationType:
		d, err := parseDuration(text, tag)
		field.SetInt(int64(d))
		return err
	case field.Kind() == reflect.Slice:
		item, err := accept(text, tag)
		if err == nil {
			field.Set(reflect.Append(field, reflect.ValueOf(item)))
		}
		return err
	case field.Kind() == reflect.String:
		text, err := accept(text, tag)
		field.SetString(text)
		return err
	case field.Kind() == reflect.Bool:
		on, err := ParseBool(text)
		field.SetBool(on)
		return err
	}
	return setNumber(field, strings.TrimSpace(text), tag)
}

func setNumber(field reflect.Value, text string, tag *kong.Tag) error {
	bits := field.Type().Bits()
	if field.CanInt() {
		bits-- // for the sign
	}
	parse, wanted := parseCount, "a number of 0 or more"
	if tag.Get("form") == "bytes" {
		parse, wanted = parseSize, "a size: write it like 512KiB, 64MiB or 1GiB"
	}
	n, err := parse(text, bits)
	if err != nil {
		return fmt.Errorf("%q is not %s", text, wanted)
	}
	if least, err := parse(tag.Get("min"), bits); err == nil && n < least {
		return fmt.Errorf("%q is too small: the minimum is %s", text, tag.Get("min"))
	}
	if field.CanUint() {
		field.SetUint(n)
	} else {
		field.SetInt(int64(n))
	}
	return nil
}

// accept returns the text as a command gets it, or an error if it is not what the field's tags accept.
func accept(text string, tag *kong.Tag) (string, error) {
	if tag.Has("nonempty") && text == "" {
		return "", errors.New("must not be empty: give a value, or leave the flag out")
	}
	if tag.Has("oneof") {
		all := strings.Split(tag.Get("oneof"), ",")
		at := slices.IndexFunc(all, func(one string) bool { return SameName(one, strings.TrimSpace(text)) })
		if at < 0 {
			return "", fmt.Errorf("%q is none of %s", text, strings.Join(all, ", "))
		}
		return all[at], nil
	}
	if tag.Has("form") {
		text = strings.TrimSpace(text)
	}
	switch tag.Get("form") {
	case "node":
		_, err := rpcclient.ParseAddress(text)
		return text, err
	case "hostport":
		_, port, err := net.SplitHostPort(text)
		if err != nil {
			return "", fmt.Errorf("%q is not HOST:PORT", text)
		}
		if _, err := strconv.ParseUint(port, 10, 16); err != nil {
			return "", fmt.Errorf("%q: the port must be a number from 0 to 65535", text)
		}
	case "host":
		if text = BareHost(text); !isHost(text) {
			return "", fmt.Errorf("%q is not a host that others can reach: give a name or an address, without scheme and port", text)
		}
	}
	return text, nil
}

// BareHost returns the host without the brackets that an IPv6 address has before a port.
func BareHost(host string) string {
	if inner, ok := strings.CutPrefix(host, "["); ok {
		if inner, ok = strings.CutSuffix(inner, "]"); ok && strings.Contains(inner, ":") {
			return inner
		}
	}
	return host
}

// isHost reports whether the text is a name or an address at which others can reach a machine.
func isHost(host string) bool {
	if ip, err := netip.ParseAddr(host); err == nil {
		return !ip.IsUnspecified()
	}
	return !strings.ContainsFunc(host, func(r rune) bool {
		return r != '-' && r != '.' && r != '_' && (r < '0' || r > '9') && (r < 'A' || r > 'Z') && (r < 'a' || r > 'z')
	})
}

// IsLoopback reports whether only this machine can reach HOST:PORT.
func IsLoopback(address string) bool {
	host, _, _ := net.SplitHostPort(address)
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && ip.IsLoopback()
}
