package advertise

// OwnAddress is ownAddress.
var OwnAddress = Config{}.ownAddress
