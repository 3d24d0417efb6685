package advertise

// OwnAddress is ownAddress.
var OwnAddress = Config{}.ownAddress

// ChooseIP is chooseIP.
var ChooseIP = Config.chooseIP
