package helm

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	core "k8s.io/api/core/v1"
)

// storage makes the volumes of pods, with the owners and modes that Kubernetes gives them.
type storage struct {
	t *testing.T
	// secrets has a folder for each Secret, and claims one for each claim.
	secrets, claims string
	configMaps      []*core.ConfigMap
}

func newStorage(t *testing.T) *storage {
	t.Helper()
	return &storage{t: t, secrets: t.TempDir(), claims: t.TempDir()}
}

// volume returns the folder of a pod's volume.
func (s *storage) volume(spec core.PodSpec, name string) string {
	v := spec.Volumes[slices.IndexFunc(spec.Volumes, func(v core.Volume) bool { return v.Name == name })]
	group := int(*spec.SecurityContext.FSGroup)
	files, mode := map[string][]byte{}, int32(0o644)
	switch {
	case v.PersistentVolumeClaim != nil:
		return s.claim(v.PersistentVolumeClaim.ClaimName, group)
	case v.Secret != nil:
		mode = *v.Secret.DefaultMode
		keys, err := os.ReadDir(filepath.Join(s.secrets, v.Secret.SecretName))
		must(s.t, err)
		for _, key := range keys {
			files[key.Name()] = s.secret(v.Secret.SecretName, key.Name())
		}
	case v.Projected != nil:
		mode = *v.Projected.DefaultMode
		for _, source := range v.Projected.Sources {
			for _, item := range source.Secret.Items {
				files[item.Path] = s.secret(source.Secret.Name, item.Key)
			}
		}
	default:
		i := slices.IndexFunc(s.configMaps, func(m *core.ConfigMap) bool { return m.Name == v.ConfigMap.Name })
		for key, text := range s.configMaps[i].Data {
			files[key] = []byte(text)
		}
	}
	return s.project(files, fs.FileMode(mode), group)
}

func (s *storage) secret(name, key string) []byte {
	content, err := os.ReadFile(filepath.Join(s.secrets, name, key))
	must(s.t, err)
	return content
}

// project lays out files as the kubelet does: root owns them, and they are reached through links.
func (s *storage) project(files map[string][]byte, mode fs.FileMode, group int) string {
	dir := s.t.TempDir()
	must(s.t, os.Chmod(dir, 0o777|fs.ModeSticky))
	must(s.t, os.Symlink("..version", filepath.Join(dir, "..data")))
	for name, content := range files {
		file := filepath.Join(dir, "..version", name)
		must(s.t, os.MkdirAll(filepath.Dir(file), 0o755))
		must(s.t, os.WriteFile(file, content, mode))
		top, _, _ := strings.Cut(name, "/")
		if err := os.Symlink("..data/"+top, filepath.Join(dir, top)); !os.IsExist(err) {
			must(s.t, err)
		}
	}
	s.applyFSGroup(dir, group, 0o440)
	return dir
}

// claim returns the folder of a claim. Most are local-path volumes: root's, with mode 0777, and without fsGroup. That
// of the second node is a block device, whose driver applies fsGroup to all files at each mount.
func (s *storage) claim(name string, group int) string {
	dir := filepath.Join(s.claims, name)
	must(s.t, os.MkdirAll(dir, 0o755))
	if strings.HasSuffix(name, "-1") {
		s.applyFSGroup(dir, group, 0o660)
	} else {
		must(s.t, os.Chmod(dir, 0o777))
	}
	return dir
}

func (s *storage) applyFSGroup(dir string, group int, mask fs.FileMode) {
	must(s.t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		if err != nil || info.Mode()&fs.ModeSymlink != 0 {
			return err
		}
		mode := info.Mode() | mask
		if info.IsDir() {
			mode |= fs.ModeSetgid | 0o110
		}
		must(s.t, os.Chown(path, -1, group))
		return os.Chmod(path, mode)
	}))
}
