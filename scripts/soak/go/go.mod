module soak

go 1.23
