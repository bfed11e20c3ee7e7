module addons

go 1.27.0
