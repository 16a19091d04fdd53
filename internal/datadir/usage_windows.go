package datadir

import "golang.org/x/sys/windows"

func space(path string) (size, free uint64, err error) {
	name, err := windows.UTF16PtrFromString(path + `\`) // a UNC name must end with a backslash
	if err == nil {
		err = windows.GetDiskFreeSpaceEx(name, &free, &size, nil)
	}
	return size, free, err
}
