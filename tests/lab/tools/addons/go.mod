module addons

go 1.24
