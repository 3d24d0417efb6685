package advertise

// OwnAddress is ownAddress.
var OwnAddress = ownAddress
