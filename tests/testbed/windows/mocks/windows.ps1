# What PowerShell lacks on Linux: the drive C:, and the cmdlets for services. The only service is the kubelet.

$null = New-PSDrive -Name C -PSProvider FileSystem -Root "$env:NODE/drive" -Scope Global

# PowerShell 5.1 passes arguments to programs in this way.
$PSNativeCommandArgumentPassing = 'Legacy'

function Get-Service([Parameter(Mandatory)] [ValidateSet('kubelet')] $Name) {
    $status = (Get-Content -LiteralPath "$env:NODE/service").Split(' ')[0]
    [pscustomobject]@{ Name = $Name; DisplayName = $Name; Status = $status }
}

function Stop-Service([Parameter(Mandatory)] [ValidateSet('kubelet')] $Name) {
    $status, $running, $null = (Get-Content -LiteralPath "$env:NODE/service").Split(' ')
    if ($status -eq 'Running' -and $running -ne (Get-KubeletVersion)) {
        throw 'kubelet.exe was replaced while it ran, which Windows does not allow'
    }
    Set-State 'Stopped'
}

function Restart-Service([Parameter(Mandatory)] [ValidateSet('kubelet')] $Name) {
    Stop-Service -Name $Name
    & "$env:PROGRAMS\kubelet.exe"
    # nssm pauses a service whose program ends at once.
    if ($LASTEXITCODE -eq 0) { Set-State "Running $(Get-KubeletVersion)" } else { Set-State 'Paused' }
}

function Get-KubeletVersion {
    (& "$env:PROGRAMS\kubelet.exe" --version).Split(' ')[1]
}

# The test reads this file at any time, so it is replaced in one step.
function Set-State($state) {
    [IO.File]::WriteAllText("$env:NODE/service.new", $state)
    [IO.File]::Move("$env:NODE/service.new", "$env:NODE/service", $true)
}
